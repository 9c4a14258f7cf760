FROM docker.io/library/python:3.15-slim
RUN mkdir /line && chown 1000 /line
ENV PYTHONUNBUFFERED=1
WORKDIR /app
COPY --chown=1000 . .
USER 1000
