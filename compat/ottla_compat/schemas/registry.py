"""A minimal client of the registry's REST API."""

import http.client
import json


class Registry:
    def __init__(self, url, timeout=30):
        self.connection = http.client.HTTPConnection(url.removeprefix("http://"), timeout=timeout)

    def call(self, method, path, body=None):
        """Returns the status and the JSON of the response."""
        try:
            self.connection.request(
                method, path, body and json.dumps(body), {"Content-Type": "application/json"}
            )
            response = self.connection.getresponse()
            return response.status, json.load(response)
        except (OSError, http.client.HTTPException):
            self.connection.close()
            raise
