"""Under the real frameworks, a Stream resumes exactly, and DataLoader uses the same random numbers as PyTorch's."""


def test_frameworks(launch, tmp_path):
    launch(tmp_path, "on_streams.py", "torch", "accelerate", "transformers", "lightning")


def test_trainer_and_lightning_train_as_without_shardfeed(launch, tmp_path):
    launch(tmp_path, "dataloader_seeds.py", "torchvision", "accelerate", "transformers", "lightning")
