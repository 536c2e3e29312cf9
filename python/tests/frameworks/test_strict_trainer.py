"""Trainer either resumes with the right rows or raises an error, in every supported version."""


def test_trainer_resumes_exactly_or_raises(launch, tmp_path):
    launch(tmp_path, "on_strict_trainer.py", "torch", "accelerate", "transformers", ranks=1)
