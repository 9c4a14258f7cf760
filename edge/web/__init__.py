"""HTTP helpers: the client, proxy selection and the dashboard's security rules."""
