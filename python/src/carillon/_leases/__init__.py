"""The lease process: a child of each worker that makes all of the worker's calls to the server.

A task can hold the GIL for minutes, in a regular expression for example, and then no other thread of its process runs. Heartbeats
therefore need their own process. So do claims, or a lease that arrives meanwhile would expire unread. The child imports none of the
application's code, runs on one event loop, and exits when its parent is gone.

It holds the prefetched jobs, and starts each when a slot is free. It also supervises the task processes, if the worker has any, so their
jobs do not pass through the worker.

The processes exchange tuples, in which a number identifies an attempt:

    from an attempt:      ("line", number, time, level, text), ("checkpoint", number, base64), ("waiting", number, 1 or -1),
                          ("lost", number), ("lingering", number, whether it is), ("signalled", number) if the stop signal has ended it
    to the worker:        ("start", number, lease), ("interrupt", number, reason), ("stuck", number, text), ("started", total),
                          ("suspend", number), ("log", level, text), ("ping", problem or None), ("exit", error or None),
                          ("dead", number, failed, tags, whether the server has confirmed it), ("not dead", number) after a failure,
                          ("killed", lease, failed) if a task's process has ended without an outcome
    from the worker:      ("config", Config), ("finish", number, outcome), ("alive",) after "stuck", ("pong",), ("stop",),
                          ("confirm", number, lease) if "start" has arrived too late
    to a task process:    ("setup", bytes, whether to measure memory), ("start", number, lease), ("interrupt", reason), ("suspend",),
                          ("stopping",)
    from a task process:  ("ready", memory), ("failed", why), ("finish", outcome, memory), ("flushing", outcome) before a slow "finish"
    and on to the worker: ("record", fields, was handled, Sentry has seen it), ("report", number, bytes), ("sentry", bytes), ("untraced",)

Within the lease process, a runner also reports ("timeout", number) and ("fatal", error).
"""
