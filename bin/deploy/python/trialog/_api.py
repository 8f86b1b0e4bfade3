"""A client of the HTTP interface of `trialog chaos --test-api`."""

import http.client
import json
from typing import Any
from urllib.parse import urlsplit

from trialog._cluster import TrialogError


class Api:
    def __init__(self, url: str, token: str, timeout: float) -> None:
        self._address = urlsplit(url).netloc
        self._token = token
        self._timeout = timeout

    def call(
        self, method: str, path: str, body: object = None, *, is_long: bool = False
    ) -> dict[str, Any]:
        """The response's object. Only the server limits the time of a call that `is_long`."""
        __tracebackhide__ = True
        content = None if body is None else json.dumps(body).encode()
        # Unlike urllib, this ignores the proxies of the environment, which would get the token.
        connection = http.client.HTTPConnection(
            self._address, timeout=None if is_long else self._timeout
        )
        try:
            connection.request(method, path, content, {"Authorization": f"Bearer {self._token}"})
            response = connection.getresponse()
            result: dict[str, Any] = json.loads(response.read())
        except (OSError, http.client.HTTPException) as error:
            # pytest prints the arguments in the traceback of a cause, and one has the token.
            raise TrialogError(f"the cluster has ended, or does not respond: {error}") from None
        finally:
            connection.close()
        if response.status >= 400:
            raise TrialogError(result["error"])
        return result
