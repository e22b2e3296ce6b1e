"""The little of HTTP/1.1 that a client needs: POST requests on reused connections, with TLS and forward proxies.

Only Node calls it, and its objects belong to one event loop. It is written on asyncio's transports because a general client library costs
several times the CPU of all the rest of a call. It follows no redirects, which would carry a token along, and never repeats a request.
"""

from .deadlines import Deadlines
from .pool import NotSent, Pool
from .replies import Headers, Reply

__all__ = ["Deadlines", "Headers", "NotSent", "Pool", "Reply"]
