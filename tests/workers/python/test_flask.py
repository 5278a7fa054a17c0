"""A Flask-SocketIO application, with its request context and its cookie session."""

import flask
import flask_socketio
import pytest
from harness import WORKER_KEY, until
from starling_worker import use_starling


@pytest.fixture(scope="module")
def app(cluster):
    app = flask.Flask(__name__)
    app.secret_key = "secret for tests"
    sio = flask_socketio.SocketIO(app, async_mode="threading")

    @app.post("/login/<user>")
    def login(user):
        flask.session["user"] = user
        return ""

    @app.post("/announce")
    def announce():
        sio.emit("announcement", to="lobby")
        return ""

    @sio.event
    def connect(auth):
        if "user" not in flask.session:
            raise flask_socketio.ConnectionRefusedError("log in first")
        flask_socketio.join_room("lobby")
        flask_socketio.emit("hello", (flask.session["user"], flask.request.args["team"], auth))

    @sio.event
    def count():
        flask.session["count"] = flask.session.get("count", 0) + 1
        return flask.session["count"], flask.request.sid, flask.url_for("announce")

    @sio.event
    def message(text):
        def acknowledged(reply):
            flask_socketio.emit("acknowledged", (flask.session["user"], reply))

        flask_socketio.emit("said", text, to="lobby", include_self=False, callback=acknowledged)

    @sio.event
    def kick():
        flask_socketio.disconnect()

    @sio.event
    def disconnect(reason):
        flask_socketio.emit("left", (flask.session["user"], reason), to="lobby", include_self=False)

    starling = use_starling(sio, url=cluster.nodes[0].admin, key=WORKER_KEY, serve_clients=True)
    yield app
    starling.close(window=0)


async def log_in(app, clients, url, user):
    cookie = app.test_client().post(f"/login/{user}").headers["Set-Cookie"].split(";")[0]
    client = await clients.connect(f"{url}?team=red", headers={"Cookie": cookie}, auth={"v": 1})
    assert await client.received(1) == [("hello", user, "red", {"v": 1})]
    client.events.clear()
    return client


async def test_session_and_request_context(app, urls, clients):
    ada, bob = await log_in(app, clients, urls[0], "ada"), await log_in(app, clients, urls[1], "bob")
    assert [await client.call("count") for client in (ada, ada, bob)] == [
        (1, ada.id, "/announce"),
        (2, ada.id, "/announce"),
        (1, bob.id, "/announce"),
    ]
    await ada.send("hi")
    assert await ada.received(1) == [("acknowledged", "ada", "hi")]
    app.test_client().post("/announce")
    await ada.emit("kick")
    assert await bob.received(3) == [("said", "hi"), ("announcement",), ("left", "ada", "server disconnect")]


async def test_client_without_a_session_is_refused(app, urls, clients):
    client = await clients.attempt(urls[2])
    assert await until(lambda: client.refusals) == [{"message": "log in first"}]


def test_client_of_the_applications_own_port_is_refused(app):
    response = app.test_client().get("/socket.io/?EIO=4&transport=polling")
    assert response.status_code == 401 and "Connect to a Starling node" in response.text
