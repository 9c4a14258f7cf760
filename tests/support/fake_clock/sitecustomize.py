"""Makes `time.sleep` work under libfaketime.

Python sleeps until a time of the monotonic clock. libfaketime shifts that time even if it does not
fake that clock, so a short sleep would take hours.
"""

import select
import time
from functools import partial

time.sleep = partial(select.select, [], [], [])
