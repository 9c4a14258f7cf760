ALTER TABLE sensors ADD COLUMN IF NOT EXISTS unit text DEFAULT 'celsius';
