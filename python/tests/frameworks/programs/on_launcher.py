"""Check python -m shardfeed in a new interpreter, with a program that never imports shardfeed."""

import multiprocessing
import pickle
import sys

assert not {"torch", "numpy", "shardfeed"}.intersection(sys.modules) or __name__ != "__main__"


def iterator_package(loader):
    return type(iter(loader)).__module__.partition(".")[0]


def check_spawned_process(pickled):
    loader = pickle.loads(pickled)
    assert iterator_package(loader) == "shardfeed"
    assert [batch.tolist() for batch in loader] == [[0, 1], [2]]
    print("rank 1 passed", flush=True)


def main():
    from torch.utils.data import DataLoader

    class WithIterator(DataLoader):
        def _get_iterator(self):
            return iter([])

    class State:
        def state_dict(self):
            return "mine"

    class WithState(DataLoader, State):
        pass

    loader = DataLoader(range(3), 2)
    before = pickle.dumps(loader)
    assert "shardfeed" not in sys.modules
    assert iterator_package(loader) == iterator_package(WithState(range(3))) == "shardfeed"
    assert iterator_package(WithIterator(range(3))) == "builtins"
    assert WithState(range(3)).state_dict() == "mine"
    assert not any(hasattr(loader, name) for name in ("state_dict", "load_state_dict", "stats"))
    assert pickle.dumps(loader) == before and b"shardfeed" not in before
    assert type(sys.modules["torch.utils.data.dataloader"].__loader__).__name__ == "SourceFileLoader"

    child = multiprocessing.get_context("spawn").Process(target=check_spawned_process, args=(before,))
    child.start()
    child.join()
    assert child.exitcode == 0

    import accelerate  # deliberately imported after the loader is created

    prepared = accelerate.Accelerator(cpu=True).prepare(loader)
    next(iter(prepared))
    assert prepared.base_dataloader._position().iterations.calls_ahead == 1
    print("rank 0 passed", flush=True)


if __name__ == "__main__":
    main()
