FROM docker.io/library/python:3.15-slim
WORKDIR /app
COPY --chown=1000 requirements.txt .
RUN pip install --no-cache-dir -r requirements.txt
COPY --chown=1000 poller.py .
USER 1000
CMD ["python3", "-u", "poller.py"]
