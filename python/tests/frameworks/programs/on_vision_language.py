"""Run examples/python/vision_language.py, and check that packing does not change the loss or gradients."""

import json
from itertools import islice
from pathlib import Path

import torch
from transformers import Qwen2VLConfig, Qwen2VLForConditionalGeneration

import vision_language
from common import fork_ranks
from shardfeed import Loader, Stream
from vision_language import END, IMAGE, LENGTH


def loss_and_gradients(model, tower, batches):
    """Return the mean loss over all answer tokens in batches, and the gradients of the vision tower."""
    model.zero_grad()
    counts = [(batch["labels"] != -100).sum() for batch in batches]
    loss = sum(model(**batch, use_cache=False).loss * count for batch, count in zip(batches, counts)) / sum(counts)
    loss.backward()
    return loss.detach(), {
        name: weight.grad.clone() for name, weight in tower.named_parameters() if weight.grad is not None
    }


def check_packed_matches_unpacked(model, tower, stream, unpacked_inputs):
    """Check that a packed batch has the same loss and gradients as its chats processed one at a time.

    unpacked_inputs(chat) returns the model's inputs for a single chat, without position_ids.
    """
    with Loader(stream, 6, origins=True, num_workers=0) as loader:
        batch = next(iter(loader))
    chats = [
        json.loads(Path(file).read_text().splitlines()[row]) for origins in batch.origins for _, file, row in origins
    ]
    assert {len(chat["images"]) for chat in chats} == {0, 1, 2} and len(chats) > 6
    loss, packed = loss_and_gradients(model, tower, [batch])
    right_loss, right = loss_and_gradients(model, tower, [unpacked_inputs(chat) for chat in chats])
    largest = max(gradient.abs().max() for gradient in right.values())
    assert largest > 0
    torch.testing.assert_close(loss, right_loss)
    torch.testing.assert_close(packed, right, rtol=0, atol=1e-4 * float(largest))


def text_inputs(document):
    tokens = torch.tensor([document["input_ids"]])
    return {"input_ids": tokens, "labels": tokens.masked_fill(torch.tensor([document["is_answer"]]) == 0, -100)}


def enlarge_attention_weights(model):
    """Enlarge the query and key weights, since attention barely depends on position at initialization."""
    with torch.no_grad():
        for name, weight in model.named_parameters():
            if "q_proj.weight" in name or "k_proj.weight" in name:
                weight.normal_(std=0.5)
    return model


def check_llava():
    def unpacked_inputs(chat):
        document = vision_language.process(chat)
        images = [torch.from_numpy(image) for image in document["pixel_values"]]
        return {**text_inputs(document), "pixel_values": torch.stack(images) if images else None}

    model = enlarge_attention_weights(vision_language.make_model())
    check_packed_matches_unpacked(model, model.model.vision_tower, vision_language.packed_chats(), unpacked_inputs)


def check_qwen():
    rope = {"rope_type": "default", "rope_theta": 100.0, "mrope_section": [2, 1, 1]}
    sizes = {
        "hidden_size": 16,
        "intermediate_size": 16,
        "num_hidden_layers": 1,
        "num_attention_heads": 2,
        "num_key_value_heads": 2,
    }
    text = {"vocab_size": 256, "bos_token_id": None, "eos_token_id": END, "rope_parameters": rope, **sizes}
    vision = {"depth": 1, "embed_dim": 16, "hidden_size": 16, "num_heads": 2, "patch_size": 2, "temporal_patch_size": 1}
    model = enlarge_attention_weights(
        Qwen2VLForConditionalGeneration(Qwen2VLConfig(text_config=text, vision_config=vision, image_token_id=IMAGE))
    )
    get_rope_index = model.model.get_rope_index

    def process(chat):
        """Tokenize a chat and generate deterministic fake image patches, four for each image token."""
        grids = [[1, 4, 2 * (1 + len(name) % 3)] for name in chat["images"]]
        prompt = [token for _, height, width in grids for token in [*b"<", *[IMAGE] * (height * width // 4)]] + [
            *chat["question"].encode()
        ]
        answer = [*chat["answer"].encode(), END]
        document = {"input_ids": prompt + answer, "is_answer": [0] * len(prompt) + [1] * len(answer)}
        if not grids:
            return document
        generator = torch.Generator().manual_seed(sum(map(ord, chat["answer"])))
        pixels = torch.randn(sum(height * width for _, height, width in grids), 12, generator=generator)
        return {**document, "pixel_values": pixels, "image_grid_thw": torch.tensor(grids)}

    def unpacked_inputs(chat):
        document = process(chat)
        inputs = text_inputs(document)
        images = {name: document.get(name) for name in ("pixel_values", "image_grid_thw")}
        return {**inputs, **images, "mm_token_type_ids": (inputs["input_ids"] == IMAGE).int()}

    def with_positions(chat):
        inputs = unpacked_inputs(chat)
        positions, _ = get_rope_index(inputs["input_ids"], inputs["mm_token_type_ids"], inputs["image_grid_thw"])
        return {**process(chat), "position_ids": torch.cat([torch.arange(positions.shape[-1])[None], positions[:, 0]])}

    stream = Stream("chats", with_positions).pack(
        LENGTH, loss_mask="is_answer", keep=["pixel_values", "image_grid_thw", "position_ids"]
    )
    check_packed_matches_unpacked(model, model.model.visual, stream, unpacked_inputs)


def check_data_includes_batch_without_images():
    with Loader(vision_language.packed_chats(), 2, rank=0, world_size=3, num_workers=0) as loader:
        assert {"pixel_values" in batch for batch in islice(loader.epoch(0, skip=3), 6)} == {False, True}


vision_language.main()
fork_ranks(lambda rank, world: [check_llava, check_qwen][rank](), 2)
check_data_includes_batch_without_images()
