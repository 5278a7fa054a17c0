"""Loopback ports for the processes under test, from the reserved blocks that `support/ports.mjs` describes."""

import contextlib
import random
import socket

FIRST_PORT, BLOCK_SIZE, BLOCKS = 10_000, 100, 227

_reservations: list[socket.socket] = []


def _is_free(port: int) -> bool:
    with socket.socket() as tcp, socket.socket(type=socket.SOCK_DGRAM) as udp, contextlib.suppress(OSError):
        tcp.bind(("127.0.0.1", port))
        udp.bind(("127.0.0.1", port))
        return True
    return False


def _reserved_ports():
    for block in random.sample(range(BLOCKS), BLOCKS):
        first = FIRST_PORT + BLOCK_SIZE * block
        try:
            _reservations.append(socket.create_server(("127.0.0.1", first)))
        except OSError:
            continue
        yield from filter(_is_free, range(first + 1, first + BLOCK_SIZE))


_ports = _reserved_ports()


def free_ports(count: int) -> list[int]:
    """Free ports that no other test receives. They are consecutive, as a node derives some ports by adding 1."""
    ports: list[int] = []
    while len(ports) < count:
        port = next(_ports)
        ports = [*ports, port] if ports and port == ports[-1] + 1 else [port]
    return ports
