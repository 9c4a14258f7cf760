FROM localhost/base:12
COPY requirements.txt /app/
RUN --mount=type=bind,source=wheels,target=/wheels \
    pip install --break-system-packages --no-cache-dir --no-index --find-links /wheels \
    --requirement /app/requirements.txt
COPY src /app
USER 1000
CMD ["python3", "/app/app.py"]
