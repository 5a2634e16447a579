"""Long work that runs on a host, so that the operator's computer can go away.

A job is a function of Redkeep that runs once, as a transient unit or, without systemd, as a detached process.
``job.py`` starts and follows it from the operator's computer. ``worker.py`` is the program on the host.
``install/runtime.py`` brings Python and Redkeep's code there.

    job = Job(host, layout, "restore")
    await job.start(deployment, state, work, request, emit)
    result = await job.follow(emit)         # also later, or on another computer
"""
