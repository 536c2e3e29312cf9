"""Make PyTorch's TCPStore listen on loopback only.

The store that init_process_group and torchrun create listens on all interfaces, regardless of the address passed
to it. It also accepts a socket that is already listening, so this module passes one that is bound to loopback.
conftest.py runs this file in the pytest process. Subprocesses run it too, if their environment comes from
launcher.on_loopback.
"""

import socket
import sys


def bind_to_loopback(store):
    """Patch the TCPStore class `store` so that its server listens only on 127.0.0.1."""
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
    """An import hook that patches TCPStore when torch.distributed.rendezvous is imported.

    TCPStore is already defined at that point. The hook never loads a module itself.
    """

    done = False

    def find_spec(self, name, path, target=None):
        if name == "torch.distributed.rendezvous" and not self.done:
            self.done = True
            bind_to_loopback(sys.modules["torch.distributed"].TCPStore)


if "torch.distributed.rendezvous" in sys.modules:
    bind_to_loopback(sys.modules["torch.distributed"].TCPStore)
else:
    sys.meta_path.insert(0, Finder())
