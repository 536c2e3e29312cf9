"""Start, run and stop worker processes.

In the training process
    group             starts, polls and stops all processes of a Pool
    worker            the handle to one worker
    main_module       checks that spawned workers can import the user's code
In a worker
    process           the main loop
    queues            receives tasks, from the worker's own socket or from a shared queue
    signals           ignores Ctrl-C and job scheduler signals
    lifeline          kills the worker when the training process exits
In both
    channel           sends messages and file descriptors over a socket
For workers that start during training
    template          the template process, which starts workers on request, like a fork server
    template_child    the training process's handle to such a worker
    pickled_spec      passes the user's code through the template process without unpickling it
"""
