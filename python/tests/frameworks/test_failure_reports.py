"""A failing assertion in a launched test program or in a helper module prints the compared values."""

import pytest

from warned import warns_once

WRONG_ROW_IN_A_RANK = """
import multiprocessing

def check():
    assert [*range(7), 99] == list(range(8))

if __name__ == "__main__":
    rank = multiprocessing.get_context("spawn").Process(target=check)
    rank.start()
    rank.join()
    assert rank.exitcode == 0
"""

THREE_SCENARIOS = """
from scenarios import scenario

@scenario
def wrong(): assert 1 + 1 == 3
@scenario
def right(): pass
@scenario
def forgotten(): pass

wrong()
right()
print("rank 0 passed")
"""


def test_single_launch_reports_each_scenario_separately(launch, tmp_path, capsys):
    program = tmp_path / "program.py"
    program.write_text(THREE_SCENARIOS)
    launch.check_scenario(tmp_path, "right", program, fresh=True, ranks=1)
    for name, message in ("wrong", r"assert \(1 \+ 1\) == 3"), ("forgotten", "did not finish forgotten"):
        with pytest.raises(pytest.fail.Exception, match=message):
            launch.check_scenario(tmp_path, name, program, fresh=True, ranks=1)
    assert capsys.readouterr().out.count("rank 0 passed") == 1


def test_failed_assert_in_subprocess_prints_both_values(launch, tmp_path, capsys):
    program = tmp_path / "program.py"
    program.write_text(WRONG_ROW_IN_A_RANK)
    with pytest.raises(AssertionError, match="program.py failed"):
        launch(tmp_path, program, fresh=True)
    printed = capsys.readouterr().out
    assert "left:  [0, 1, 2, 3, 4, 5, 6, 99]" in printed
    assert "right: [0, 1, 2, 3, 4, 5, 6, 7]" in printed
    assert "assert 1 == 0" in printed


def test_failed_assert_in_helper_module_prints_both_values():
    with pytest.raises(AssertionError, match="assert 0 == 1"), warns_once("a missing warning"):
        pass
