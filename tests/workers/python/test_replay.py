"""The parsing of the application's reply to a handshake."""

import pytest
from starling_worker._handshake.replay import _parse, _parse_acceptance

HEAD = b"HTTP/1.1 200 OK\r\nSet-Cookie: a=\xe9; Path=/\r\nset-cookie:b=2 \r\nX-Empty: \r\nConnection: close\r\n"
LENGTH, CHUNKED = HEAD + b"Content-Length: 2", HEAD + b"Transfer-Encoding: chunked"


@pytest.mark.parametrize(("head", "body"), [(LENGTH, b"OK"), (CHUNKED, b"2\r\nOK\r\n0\r\n\r\n")])
def test_usual_reply_has_the_result_of_the_full_parser(head, body):
    response = _parse_acceptance(head, body)
    assert response == _parse(head + b"\r\n\r\n" + body, is_last=False)
    assert [name for name, _ in response.headers] == ["Set-Cookie", "set-cookie", "X-Empty"]


@pytest.mark.parametrize(
    ("head", "body"),
    [
        (LENGTH.replace(b"200 OK", b"401 Unauthorized"), b"OK"),
        (LENGTH + b"\r\nX-Folded: a\r\n b", b"OK"),
        (LENGTH, b"O"),
        (CHUNKED, b"2\r\nOK\r\n"),
    ],
)
def test_other_replies_are_left_to_the_full_parser(head, body):
    assert _parse_acceptance(head, body) is None
