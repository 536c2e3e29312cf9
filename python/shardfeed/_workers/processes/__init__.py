"""Start, run and stop worker processes.

In the training process, group.py manages all workers, and worker.py is the handle to one. main_module.py checks that
spawned workers can load the user's code.

In a worker, process.py is the main loop. It gets tasks from queues.py, and replies through channel.py. signals.py and
lifeline.py determine when the worker is killed.

Workers that are added later are forked from a template process (template.py, template_child.py and sealed.py).
"""
