"""The lease process: a child of each worker that makes all of the worker's calls to the server.

A task can hold the GIL for minutes, in a regular expression for example, and then no other thread of its process runs. Heartbeats
therefore need their own process. So do claims, or a lease that arrives meanwhile would expire unread. The child imports none of the
application's code, runs on one event loop, and exits when its parent is gone.

The two exchange tuples, in which a number identifies an attempt:

    to the worker:    ("start", number, lease), ("interrupt", number, reason), ("log", level, text), ("exit", error or None)
    from the worker:  ("config", Config), ("line", number, time, level, text), ("checkpoint", number, base64),
                      ("finish", number, outcome), ("stop",)
"""
