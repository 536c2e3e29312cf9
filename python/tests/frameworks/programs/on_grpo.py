"""Check that TRL's GRPOTrainer, resumed in its second epoch, gets the prompts of an uninterrupted run."""

import warnings

import datasets
import tokenizers
import transformers
from trl import GRPOConfig, GRPOTrainer

from common import fork_ranks
from drop_in import start_launcher

PROMPTS = [str(number) for number in range(1, 9)]
STEPS, STOP = 4, 5  # the steps per epoch, and the step at which the checkpoint is saved


def train(checkpoint=None):
    """Train for three epochs, with two prompts per step and two completions per prompt. Return each step's prompts."""
    steps = []

    def reward(prompts, completions, **columns):
        steps.append(prompts[::2])
        return [float(len(completion)) for completion in completions]

    words = tokenizers.Tokenizer(tokenizers.models.WordLevel({word: int(word) for word in ["0", *PROMPTS]}, "0"))
    tokenizer = transformers.PreTrainedTokenizerFast(tokenizer_object=words, eos_token="0", pad_token="0")
    config = transformers.GPT2Config(
        vocab_size=len(tokenizer), n_positions=4, n_embd=2, n_layer=1, n_head=1, bos_token_id=0, eos_token_id=0
    )
    arguments = GRPOConfig(
        "run",
        per_device_train_batch_size=4,
        num_generations=2,
        max_completion_length=2,
        num_train_epochs=3,
        save_steps=STOP,
        use_cpu=True,
        bf16=False,
        report_to=[],
        disable_tqdm=True,
    )
    dataset = datasets.Dataset.from_dict({"prompt": PROMPTS})
    model = transformers.GPT2LMHeadModel(config)
    GRPOTrainer(model, reward, arguments, train_dataset=dataset, processing_class=tokenizer).train(checkpoint)
    return steps


def check(rank, world):
    start_launcher()
    warnings.filterwarnings("error", ".*shardfeed")
    whole = train()
    epochs = [sum(whole[first : first + STEPS], []) for first in range(0, len(whole), STEPS)]
    assert [sorted(epoch) for epoch in epochs] == 3 * [PROMPTS], whole
    assert whole[STOP : 2 * STEPS] != whole[STOP - STEPS : STEPS], "a repeat of the first epoch would go unnoticed"
    resumed = train(f"run/checkpoint-{STOP}")
    assert resumed == whole[STOP:], (resumed, whole)


fork_ranks(check, 1)
