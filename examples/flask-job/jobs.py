"""A Celery job. It runs in a process of its own, and reaches the clients through an `Emitter`."""

import os
import time

from celery import Celery
from starling_worker import Emitter

STEPS = 20

celery = Celery(broker=os.environ.get("REDIS_URL", "redis://127.0.0.1:6379"))
emitter = Emitter()  # It reads STARLING_CLUSTER and STARLING_SECRET_FILE.


@celery.task
def export(room: str) -> None:
    for step in range(1, STEPS + 1):
        time.sleep(0.5)  # Do a part of the work here.
        emitter.emit("progress", f"Exported part {step} of {STEPS}", to=room)
