FROM docker.io/library/python:3.15-slim
RUN pip install --no-cache-dir psycopg2-binary==2.9.13 && mkdir /reports && chown 1000 /reports
ENV PYTHONUNBUFFERED=1
WORKDIR /app
COPY --chown=1000 . .
USER 1000
