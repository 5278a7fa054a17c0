"""Workers of different releases, the HTTP API and the stored history all find a room by its name."""

import os
from decimal import Decimal
from http import HTTPMethod, HTTPStatus
from uuid import UUID

from starling_worker._wire.convert import room_from_name, room_name

VALUES = [7, -1.5, float("inf"), b"a", ("a", 1), UUID(int=1)]


def test_rooms_keep_their_released_names():
    texts = ["", "7", "é", "python:", "python:help", "python:Trueish"]
    assert [*map(room_name, texts)] == texts
    assert [*map(room_name, VALUES)] == [f"python:{value!r}" for value in VALUES]


def test_rooms_that_compare_equal_in_python_get_the_same_name():
    pairs = [(True, 1), (1.0, 1), (HTTPStatus.OK, 200), (Decimal("1.5"), 1.5), ((HTTPMethod.GET, 2.0), ("GET", 2))]
    assert [room_name(value) for value, _ in pairs] == [f"python:{plain!r}" for _, plain in pairs]


def test_a_string_does_not_have_the_name_of_another_room():
    for name in map(room_name, [*VALUES, object(), "python:7", "\ud800"]):
        assert room_name(name) != name
        assert room_from_name(room_name(name)) == name
        assert room_name(room_from_name(name)) == name


def test_objects_at_one_address_of_two_processes_are_two_rooms(monkeypatch):
    room = object()
    name = room_name(room)
    monkeypatch.setattr(os, "getpid", lambda: 0)
    assert room_name(room) != name
