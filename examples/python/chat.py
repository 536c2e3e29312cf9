"""Fine-tune a language model on the last answer of each chat: python chat.py chats.jsonl

Each line has "messages", a list of {"role": …, "content": …}.
"""

import sys
from collections.abc import Iterator
from functools import partial
from typing import Any

import torch
from transformers import AutoModelForCausalLM, AutoTokenizer, DataCollatorForSeq2Seq

from shardfeed import Loader

MODEL = "distilbert/distilgpt2"
# GPT-2 has no chat template of its own.
TEMPLATE = "{% for message in messages %}{{ message.role }}: {{ message.content }}{{ eos_token }}{% endfor %}"


def tokenize(tokenizer: Any, row: dict[str, Any]) -> dict[str, list[int]]:
    prompt = tokenizer.apply_chat_template(row["messages"][:-1], return_dict=False)
    tokens = tokenizer.apply_chat_template(row["messages"], return_dict=False)
    labels = [-100] * len(prompt) + tokens[len(prompt) :]
    return {"input_ids": tokens[-1024:], "labels": labels[-1024:]}


def chats(path: str) -> Loader:
    tokenizer = AutoTokenizer.from_pretrained(MODEL)
    tokenizer.chat_template, tokenizer.pad_token = TEMPLATE, tokenizer.eos_token
    return Loader(
        path,
        8,
        transform=partial(tokenize, tokenizer),
        collate_rows=DataCollatorForSeq2Seq(tokenizer, pad_to_multiple_of=8),
        num_workers=2,
    )


def train(model: torch.nn.Module, loader: Loader) -> Iterator[float]:
    model.train()
    optimizer = torch.optim.AdamW(model.parameters(), lr=1e-4)
    for batch in loader:
        loss = model(**batch).loss
        optimizer.zero_grad()
        loss.backward()
        optimizer.step()
        yield loss.item()


if __name__ == "__main__":
    for loss in train(AutoModelForCausalLM.from_pretrained(MODEL), chats(sys.argv[1])):
        print(f"loss {loss:.3f}")
