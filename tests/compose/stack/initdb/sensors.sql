CREATE TABLE sensors (name text PRIMARY KEY);
INSERT INTO sensors VALUES ('boiler'), ('cellar');
