FROM docker.io/library/python:3.13-slim
RUN pip install --no-cache-dir psycopg2-binary==2.9.10 && mkdir /reports && chown 1000 /reports
ENV PYTHONUNBUFFERED=1
WORKDIR /app
COPY --chown=1000 . .
USER 1000
