"""The documents of a trial with `workers.route_by`. `documents.mjs` describes them."""

import asyncio
import json
import os
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

SAVE_SECONDS = 0.15
SLOW_EDIT_SECONDS = 0.4


@dataclass
class Document:
    key: int
    edits: list[str]
    editors: int = 0

    async def edit(self, client: str, n: int) -> None:
        if n % 8 == 0:
            await asyncio.sleep(SLOW_EDIT_SECONDS)
        self.edits.append(f"{client}#{n}")


class Documents:
    def __init__(self, folder: str, write: Callable[..., None]) -> None:
        self._folder = Path(folder)
        self._write = write
        self._open: dict[int, Document] = {}

    def enter(self, key: int, handover: int | None) -> Document:
        if key not in self._open:
            self._write("open", key=key, handover=handover)
            file = self._file(key)
            self._open[key] = Document(key, json.loads(file.read_text()) if file.exists() else [])
        self._open[key].editors += 1
        return self._open[key]

    async def leave(self, document: Document) -> None:
        await asyncio.sleep(SAVE_SECONDS)
        document.editors -= 1
        if document.editors == 0:
            self._save(document)
            del self._open[document.key]
            self._write("close", key=document.key)

    def save_all(self) -> None:
        for document in self._open.values():
            self._save(document)

    def _file(self, key: int) -> Path:
        return self._folder / f"document-{key}.json"

    def _save(self, document: Document) -> None:
        draft = self._folder / f"draft-{os.getpid()}"
        draft.write_text(json.dumps(document.edits))
        draft.replace(self._file(document.key))
