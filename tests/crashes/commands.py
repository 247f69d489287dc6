"""Describes the bytes of a network write in words that are the same in every run."""

from __future__ import annotations

import hashlib
import re
import struct
from typing import TYPE_CHECKING

from rabbitmq import FRAME_HEADER

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from servers import Server

_IGNORED_VERBS = {"HELLO", "CLIENT", "SELECT", "PING", "INFO", "SCRIPT", "QUIT", "MULTI"}
#: The queues send these in the background, independently of any job.
_BACKGROUND = ("dramatiq fetch", "PSETEX arq:queue:health-check", "HSET bull:payments:meta")
_RANDOM = re.compile(r"qlt\d+:.*|[0-9a-f][0-9a-f-]{19,}")
_BULK = re.compile(rb"\$(\d+)\r\n")
_ARRAY = re.compile(rb"\*(\d+)\r\n")
#: By class and method ID. A fault in the rest of a connection's setup is like one at `connection.open`.
_AMQP_METHODS = {
    (10, 40): "connection.open",
    (50, 10): "queue.declare",
    (60, 40): "basic.publish",
    (60, 80): "basic.ack",
    (60, 90): "basic.reject",
    (85, 10): "confirm.select",
}


class Describer:
    """Names commands, and the scripts that the packages of the checkout `root` run on `node`."""

    def __init__(self, root: Path, node: Server) -> None:
        self._node = node
        self._files = {
            file.stem: file.read_bytes() for file in root.glob("core/src/protocol/scripts/*.lua")
        }
        self._scripts: dict[str, str] = {}
        for file in root.glob("node_modules/bullmq/dist/esm/scripts/*.js"):
            if source := re.search(rb"content = `(.*)`;", file.read_bytes(), re.DOTALL):
                self._scripts[_digest(source[1].replace(b"\\`", b"`"))] = file.stem.split("-")[0]

    def describe(self, service: str, chunk: bytes, job: str) -> list[str]:
        """Returns the commands in `chunk` that concern the job named `job`."""
        commands = []
        for words in _commands(chunk):
            verb = words[0].decode().upper()
            if service == "locks" and not any(job.encode() in word for word in words):
                continue
            text = self._text(verb, words).replace(job, "JOB")
            if verb not in _IGNORED_VERBS and not text.startswith(_BACKGROUND):
                commands.append(text)
        # Timing decides which of the engine's commands share a write, but not which of a queue's do.
        return commands if service == "locks" else commands[:1]

    def name_scripts(self, text: str) -> str:
        """Replaces the digests in `text` with the names of their scripts."""
        return re.sub(r"<(\w{40})>", lambda found: self._name_of(found[1]), text)

    def _name_of(self, digest: str) -> str:
        if digest not in self._scripts:
            # Each of the engine's scripts ends with its file. Only Valkey has SCRIPT SHOW.
            source = self._node.command("SCRIPT", "SHOW", digest)
            names = (f"{name}.lua" for name, text in self._files.items() if source.endswith(text))
            self._scripts[digest] = next(names, f"script {digest[:8]}")
        return self._scripts[digest]

    def _text(self, verb: str, words: list[bytes]) -> str:
        if verb not in ("EVAL", "EVALSHA"):
            # The field distinguishes the RQ adapter's writes to a job from RQ's own.
            key = b" ".join(words[1 : 3 if verb == "HSET" else 2]).decode(errors="replace")
            return f"{verb} {_RANDOM.sub('ID', key)}".strip()
        if words[3:4] == [b"dramatiq"]:
            return b" ".join(words[3:5]).decode()
        digest = _digest(words[1]) if verb == "EVAL" else words[1].decode()
        return f"<{digest}>"


def amqp_methods(chunk: bytes) -> Iterator[str]:
    """Yields the AMQP methods in `chunk` at which the sweep injects faults."""
    position = 0
    while position + FRAME_HEADER.size + 4 <= len(chunk):
        kind, _, size = FRAME_HEADER.unpack_from(chunk, position)
        position += FRAME_HEADER.size
        class_id, method_id = struct.unpack_from(">HH", chunk, position)
        if kind == 1 and (class_id, method_id) in _AMQP_METHODS:
            yield _AMQP_METHODS[class_id, method_id]
        position += size + 1


def _digest(source: bytes) -> str:
    return hashlib.sha1(source).hexdigest()


def _commands(chunk: bytes) -> Iterator[list[bytes]]:
    """Yields the RESP commands in `chunk`. The last one can be truncated."""
    position = 0
    while array := _ARRAY.match(chunk, position):
        position, words = array.end(), list[bytes]()
        while len(words) < int(array[1]) and (bulk := _BULK.match(chunk, position)):
            position = bulk.end() + int(bulk[1]) + 2
            words.append(chunk[bulk.end() : position - 2])
        if words:
            yield words
