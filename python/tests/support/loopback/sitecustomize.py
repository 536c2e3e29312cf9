"""Make PyTorch's TCPStore listen on loopback only.

The store of init_process_group and torchrun listens on all interfaces, whatever address it gets.
But it also takes a socket that listens already, and this file gives it one. conftest.py runs the file in
pytest's process. Programs that tests start run it too, if they have the variables of launcher.on_loopback.
"""

import socket
import sys


def bind_to_loopback(store):
    """Wrap the constructor of the class TCPStore."""
    original = store.__init__

    def __init__(self, host_name, port, world_size=None, is_master=False, *arguments, **options):
        if is_master and options.get("master_listen_fd") is None:
            try:
                listener = socket.create_server(("127.0.0.1", port), backlog=socket.SOMAXCONN)
            except OSError:
                pass  # the port is in use: the store shares its server with an earlier one, or reports the error
            else:
                port = listener.getsockname()[1]
                options["master_listen_fd"] = listener.detach()
        original(self, host_name, port, world_size, is_master, *arguments, **options)

    store.__init__ = __init__


class Finder:
    """Finds no module, but sees when torch.distributed, which has TCPStore by then, imports its rendezvous."""

    done = False

    def find_spec(self, name, path, target=None):
        if name == "torch.distributed.rendezvous" and not self.done:
            self.done = True
            bind_to_loopback(sys.modules["torch.distributed"].TCPStore)


if "torch.distributed.rendezvous" in sys.modules:
    bind_to_loopback(sys.modules["torch.distributed"].TCPStore)
else:
    sys.meta_path.insert(0, Finder())
