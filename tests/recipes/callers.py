"""Clients that use the manual's recipes, with one interface for gRPC and HTTP."""

import http.client
import importlib
import itertools
import json
import subprocess
import time
from typing import Any, Literal, Protocol

import manual
from toolchain import Toolchain, without_balancing

import grpc

# The longest deadline that nodes accept. It exceeds the time in which each recipe detects a failed node.
DEADLINE_SECONDS = 30
# `set` stores the key as its value, and `get` reads it. `wait` reads it with `fill`. `update` changes a missing key to 1
# with a request that is not safe to repeat, and returns 1 unless it was repeated. `node` returns the name of the node that
# answers.
Operation = Literal["set", "get", "wait", "update", "node"]


class CallError(Exception):
    """A call has failed, after all retries of the recipe."""


class Caller(Protocol):
    def call(self, operation: Operation, key: str = "") -> str: ...

    def close(self) -> None: ...


class Python:
    """The channel of docs/api.md. With `proxy`, it has the changes that docs/clients.md asks for."""

    def __init__(self, proxy: str | None = None) -> None:
        recipe = manual.block("api.md", "python", "insecure_channel")
        if proxy:
            recipe = manual.replaced(without_balancing(recipe), r'"ipv4:[^"]*"', f'"{proxy}"')
        # Otherwise the channels of one process share their connections.
        recipe = manual.replaced(recipe, r"options=\[", 'options=[("grpc.use_local_subchannel_pool", 1),')
        names: dict[str, Any] = {}
        exec(recipe, names)
        self.channel = names["channel"]
        self.pb = importlib.import_module("cache_pb2")
        self.cache = importlib.import_module("cache_pb2_grpc").CacheServiceStub(self.channel)

    def send(self, method: str, **fields: object) -> Any:  # noqa: ANN401
        try:
            return getattr(self.cache, method)(getattr(self.pb, f"{method}Request")(**fields), timeout=DEADLINE_SECONDS)
        except grpc.RpcError as error:
            raise CallError(f"{error.code().name}: {error.details()}") from error

    def call(self, operation: Operation, key: str = "") -> str:
        match operation:
            case "set":
                self.send("Set", key=key, value=key)
                return ""
            case "get":
                return str(self.send("Get", key=key).value)
            case "wait":
                return str(self.send("Get", key=key, fill={}).value)
            case "update":
                return str(self.send("Update", key=key, add=1).number)
            case "node":
                return str(self.send("Health").node)

    def close(self) -> None:
        self.channel.close()


class Go:
    """A process of caller.go. With `proxy`, its recipe has the changes that docs/clients.md asks for."""

    def __init__(self, tools: Toolchain, proxy: str | None = None) -> None:
        command = [str(tools.programs / "proxied"), proxy] if proxy else [str(tools.programs / "direct")]
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)

    def call(self, operation: Operation, key: str = "") -> str:
        assert self.process.stdin and self.process.stdout
        print(operation, key, file=self.process.stdin, flush=True)
        outcome, _, result = self.process.stdout.readline().removesuffix("\n").partition(" ")
        if outcome != "ok":
            raise CallError(result)
        return result

    def close(self) -> None:
        self.process.communicate(timeout=2 * DEADLINE_SECONDS)


class Http:
    """A persistent HTTP/1.1 connection. It sends a request that is safe to repeat up to `attempts` times."""

    def __init__(self, host: str, port: int, attempts: int = 1) -> None:
        self.connection = http.client.HTTPConnection(host, port, timeout=2 * DEADLINE_SECONDS)
        self.attempts = attempts
        self.is_conditional = itertools.cycle((False, True))

    def send(self, method: str, path: str, body: str | None = None, condition: dict[str, str] | None = None) -> str:
        """Returns the body of the response, which is empty for a miss, and "412" for a failed condition."""
        problem = ""
        for attempt in range(1 if condition or method == "POST" else self.attempts):
            time.sleep(0.05 * attempt)
            try:
                self.connection.request(method, path, body, {"Content-Type": "text/plain", **(condition or {})})
                response = self.connection.getresponse()
                text = response.read().decode()
            except (OSError, http.client.HTTPException) as error:
                self.connection.close()
                problem = repr(error)
                continue
            if response.status in (200, 204, 404, 412):
                return {404: "", 412: "412"}.get(response.status, text)
            problem = f"{response.status}: {' '.join(text.split())}"
            if response.status not in (502, 503, 504):
                break
        raise CallError(problem)

    def call(self, operation: Operation, key: str = "") -> str:
        path = f"/v1/keys/{key}"
        match operation:
            case "set":
                return self.send("PUT", path, key)
            case "get":
                return self.send("GET", path)
            case "wait":
                return self.send("GET", f"{path}?fill")
            case "update" if next(self.is_conditional):
                return self.send("PUT", path, "1", {"If-None-Match": "*"}) or "1"
            case "update":
                return self.send("POST", f"{path}?add=1").strip()
            case "node":
                return str(json.loads(self.send("GET", "/health"))["node"])

    def close(self) -> None:
        self.connection.close()
