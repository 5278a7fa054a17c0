"""uWebSockets behind as little Socket.IO as the load test needs: `join(room)`, acked, and `publish(room, payload)`, event `m`.

Python sees a message once when it is published; its way to the members is uWebSockets' own publish and subscribe.
"""

import argparse

from socketify import App, AppOptions, OpCode

OPEN = '0{"sid":"uws","upgrades":[],"pingInterval":25000,"pingTimeout":20000,"maxPayload":1000000}'
# Whoever says nothing for so long is gone. It is asked 16 seconds before, about as often as Socket.IO does.
IDLE_SECONDS = 40
# A member this far behind is cut, as the floor program does.
BACKPRESSURE_MAX = 64 << 20


def handle(socket, message, _opcode):
    """The load test escapes nothing, so quotes are all there is to look for."""
    if message == "40":
        socket.send('40{"sid":"uws"}', OpCode.TEXT)
        return
    fields = message.split('"')
    if len(fields) == 5 and fields[1] == "join":
        socket.subscribe(fields[3])
        socket.send(f"43{fields[0][2:-1]}[]", OpCode.TEXT)
    elif len(fields) == 7 and fields[1] == "publish":
        app.publish(fields[3], f'42["m","{fields[5]}"]', OpCode.TEXT)


parser = argparse.ArgumentParser(description="A room server made with uWebSockets.")
parser.add_argument("--listen", required=True)
parser.add_argument("--cert")
parser.add_argument("--key")
arguments = parser.parse_args()
# Only the port is heeded: the extension forgets the address that it is given.
port = int(arguments.listen.rsplit(":", 1)[1])
app = App(AppOptions(key_file_name=arguments.key, cert_file_name=arguments.cert) if arguments.cert else None)
app.ws(
    "/socket.io/",
    {
        "open": lambda socket: socket.send(OPEN, OpCode.TEXT),
        "message": handle,
        "max_backpressure": BACKPRESSURE_MAX,
        "idle_timeout": IDLE_SECONDS,
        "send_pings_automatically": True,
    },
)
app.listen(port, lambda config: print(f"listening on port {config.port}", flush=True))
app.run()
