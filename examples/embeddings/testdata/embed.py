"""Do the example's job in Python. The tests compare their vectors and their speed with this program.

Usage: python embed.py MODEL CORPUS.jsonl OUT.jsonl THREADS BATCH_SIZE
"""

import json
import os
import sys

os.environ["ORT_DISABLE_TELEMETRY"] = "1"

import numpy as np
import onnxruntime
from tokenizers import Tokenizer


def embed(session: onnxruntime.InferenceSession, rows: list[list[int]]) -> np.ndarray:
    """Return the normalized mean of the hidden states for each row of token IDs."""
    ids = np.zeros((len(rows), max(map(len, rows))), np.int64)
    mask = np.zeros_like(ids)
    for i, row in enumerate(rows):
        ids[i, : len(row)] = row
        mask[i, : len(row)] = 1
    inputs = {"input_ids": ids, "attention_mask": mask, "token_type_ids": np.zeros_like(ids)}
    (states,) = session.run(["last_hidden_state"], inputs)
    weights = (mask / mask.sum(axis=1, keepdims=True)).astype(np.float32)
    means = np.einsum("rt,rtw->rw", weights, states)
    return means / np.linalg.norm(means, axis=1, keepdims=True)


def main(model: str, corpus: str, out: str, threads: int, batch_size: int) -> None:
    tokenizer = Tokenizer.from_file(f"{model}/tokenizer.json")
    tokenizer.no_padding()
    tokenizer.enable_truncation(256)
    options = onnxruntime.SessionOptions()
    options.intra_op_num_threads = threads
    session = onnxruntime.InferenceSession(f"{model}/onnx/model.onnx", options, ["CPUExecutionProvider"])

    with open(corpus, encoding="utf-8") as file:
        texts = [json.loads(line).get("text") or "" for line in file]
    tokens = [encoding.ids for encoding in tokenizer.encode_batch_fast(texts)]
    order = sorted((row for row, text in enumerate(texts) if text), key=lambda row: -len(tokens[row]))
    with open(out, "w") as file:
        for start in range(0, len(order), batch_size):
            rows = order[start : start + batch_size]
            for row, vector in zip(rows, embed(session, [tokens[row] for row in rows])):
                print(json.dumps({"row": row, "vector": vector.tolist()}), file=file)
        for row, text in enumerate(texts):
            if not text:
                print(json.dumps({"row": row, "error": "the text is missing or empty"}), file=file)


if __name__ == "__main__":
    main(sys.argv[1], sys.argv[2], sys.argv[3], int(sys.argv[4]), int(sys.argv[5]))
