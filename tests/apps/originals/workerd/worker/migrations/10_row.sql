INSERT INTO log VALUES ('ten; END;'); -- After 2.
