"""Ordinary work with popular libraries, for `cargo xtask soak originals python`.

    main.py list        prints the jobs
    main.py JOB SIZE    prints the start and a digest of a job's result; size 0 only loads its libraries
"""

import hashlib
import sys

from jobs import archives, dates, keys, markup, orms, tables, templates, validation  # noqa: F401 (they fill JOBS)
from jobs.common import JOBS

if sys.argv[1] == "list":
    print(*JOBS, sep="\n")
else:
    result = str(JOBS[sys.argv[1]](int(sys.argv[2])))
    print(ascii(result[:200]), len(result), hashlib.sha256(result.encode()).hexdigest())
