"""Durable steps: what happens between a task's durable calls and the journal on the server.

A call (calls) becomes a request to the attempt's scheduler, which decides when a function may run, in which order outcomes reach the
task, and when the task is suspended. For that it needs to know what the task's branches are doing (branches, threads, waits) and what
the journal holds (entries, store). Further rules apply after a failure (failures, copies, guesses) and after a cancellation (cancellation,
cleanup).

Calls come from any of the task's threads and event loops. The scheduler, entries and store belong to the clients' event loop, and need no
locks. The module journal holds what both sides share.
"""
