CREATE TABLE sales (
    id text PRIMARY KEY,
    cents integer NOT NULL,
    sold_at timestamptz NOT NULL DEFAULT now()
);
