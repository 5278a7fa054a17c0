"""Prints the exports of `starling_worker` with their public members and parameters, in the text form of `surface.rs`."""

import inspect
from collections.abc import Iterator

import starling_worker


def members(item: object) -> Iterator[str]:
    if inspect.isfunction(item):
        yield from (f"({name})" for name in inspect.signature(item).parameters if name != "self")
    elif inspect.isclass(item):
        for base in item.__mro__:
            if base.__module__.startswith("starling_worker"):
                for name in {*vars(base), *inspect.get_annotations(base)}:
                    if not name.startswith("_"):
                        yield name
                        yield from (name + parameter for parameter in members(getattr(item, name, None)))


for export in starling_worker.__all__:
    print(f"python starling_worker {export}:", *members(getattr(starling_worker, export)), "")
