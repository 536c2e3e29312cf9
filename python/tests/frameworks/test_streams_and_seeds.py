"""Under the real frameworks, a Stream resumes exactly, and DataLoader uses the same random numbers as PyTorch's."""


def test_stream_resumes_exactly_in_each_framework(launch, tmp_path):
    launch(tmp_path, "on_streams.py", "torch", "accelerate", "transformers", "lightning")


def test_trainer_and_lightning_results_match_plain_pytorch(launch, tmp_path):
    launch(tmp_path, "dataloader_seeds.py", "torchvision", "accelerate", "transformers", "lightning")
