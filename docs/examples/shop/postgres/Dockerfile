FROM docker.io/library/postgres:17
RUN apt-get update && apt-get install -y --no-install-recommends python3 python3-psycopg2 \
    && rm -rf /var/lib/apt/lists
# A folder inside the volume, so that a clone can be made beside the present data.
ENV PGDATA=/var/lib/postgresql/data/pgdata PYTHONUNBUFFERED=1
COPY --chown=postgres . /recipe
USER postgres
CMD ["python3", "/recipe/replica.py"]
