"""Finds the fastest setting of a peer."""


def count(n, noun):
    return f"{n} {noun}" if n == 1 else f"{n} {noun}s"


def best(start, settings, seconds=0.3):
    """Returns the fastest setting, its name, and the seconds for one repetition.

    start(**setting) returns two functions. The first runs n repetitions and
    returns the seconds that they took. The second frees everything.
    """
    found = []
    for name, setting in settings.items():
        run, end = start(**setting)
        n, took = 1, run(1)
        while took < seconds:  # only the last run counts, because it is warm
            n = max(2 * n, min(16 * n, int(n * seconds / max(took, 1e-9))))
            took = run(n)
        end()
        found.append((took / n, name))
    each, name = min(found)
    return settings[name], name, each
