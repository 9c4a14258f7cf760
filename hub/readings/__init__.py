"""The history of application metrics: intake, storage, alerts and export."""
