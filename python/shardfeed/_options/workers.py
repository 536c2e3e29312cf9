"""Validate the num_workers option, which Loader and DataLoader share."""


def is_auto(num_workers: object) -> bool:
    """Report whether num_workers is "auto". Raise TypeError for any other string."""
    if isinstance(num_workers, str) and num_workers != "auto":
        raise TypeError(f'num_workers must be an integer or "auto", but got {num_workers!r}.')
    return isinstance(num_workers, str)
