"""A Celery application whose task emits in each way that a job can. Its pool forks after this module has run."""

import os

import celery
import flask
import flask_socketio
from starling_worker import Emitter, use_starling

REDIS, NODE = os.environ["REDIS_URL"], {"url": os.environ["STARLING_URL"], "key": os.environ["WORKER_KEY"]}

app = celery.Celery(broker=REDIS)
senders = {
    "emitter": Emitter(**NODE),
    "message_queue": flask_socketio.SocketIO(message_queue=REDIS, async_mode="threading"),
    "forked worker": flask_socketio.SocketIO(flask.Flask(__name__), async_mode="threading"),
}
use_starling(senders["forked worker"], **NODE)
# The children inherit an open connection.
senders["emitter"].emit("started", to="nobody")


@app.task(name="report")
def report(way, sid):
    for step in range(20):
        senders[way].emit(way, step, to=sid)
