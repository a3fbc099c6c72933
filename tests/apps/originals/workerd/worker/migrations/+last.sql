INSERT INTO log VALUES ('without a number');
