"""Writes the databases that the scripts `volumes` expect in their image, into the directory that the argument names."""

import shutil
import sqlite3
import sys

shipped = sqlite3.connect(f"{sys.argv[1]}/shipped.bin")
shipped.executescript("CREATE TABLE orders (note); INSERT INTO orders VALUES ('done'); PRAGMA cache_size = 1")
shipped.executescript("BEGIN; UPDATE orders SET note = 'unfinished'; CREATE TABLE more AS SELECT zeroblob(200000)")
for suffix in ("", "-journal"):
    shutil.copy(f"{sys.argv[1]}/shipped.bin{suffix}", f"{sys.argv[1]}/unfinished.bin{suffix}")
shipped.rollback()
