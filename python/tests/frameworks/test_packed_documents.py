"""A transformers model keeps packed documents apart in any training loop, and treats other inputs as usual."""

import subprocess
import sys

import pytest
from warned import does_not_warn, warns_once

import shardfeed
from shardfeed import Dataset, Loader

torch = pytest.importorskip("torch")
transformers = pytest.importorskip("transformers")

DOCUMENTS = [[1, 2, 3, 4, 5], [6, 7, 8]]
SIZES = dict(vocab_size=16, hidden_size=16, num_hidden_layers=1, num_attention_heads=2, initializer_range=0.5)


def make_model(kind="llama", **options):
    torch.manual_seed(0)
    config = transformers.AutoConfig.for_model(kind, **SIZES, intermediate_size=16, num_key_value_heads=2, **options)
    return transformers.AutoModelForCausalLM.from_config(config).eval()


def loss_without_packing(model):
    losses = [model(ids := torch.tensor([tokens]), labels=ids).loss.item() * (len(tokens) - 1) for tokens in DOCUMENTS]
    return pytest.approx(sum(losses) / sum(len(tokens) - 1 for tokens in DOCUMENTS), rel=1e-5)


def positions_only(batch):
    return {name: batch[name] for name in ("input_ids", "position_ids", "labels")}


@pytest.fixture
def documents(tmp_path):
    shardfeed.write(tmp_path / "documents", [{"input_ids": tokens} for tokens in DOCUMENTS])
    return Dataset(tmp_path / "documents")


@pytest.fixture
def batch(documents):
    return next(iter(Loader(documents.pack(8), 1)))


CALLS = {
    "whole batch": lambda model, batch: model(**batch),
    "position_ids": lambda model, batch: model(**positions_only(batch)),
    "use_cache": lambda model, batch: model(**batch, use_cache=True),
    "forward": lambda model, batch: model.forward(**positions_only(batch)),
}


@pytest.mark.parametrize("call", CALLS.values(), ids=CALLS)
@pytest.mark.parametrize("kind", ["llama", "qwen2", "gpt2"])
def test_packed_batch_has_the_loss_of_its_documents(batch, kind, call):
    model = make_model(kind)
    config = model.config.to_dict()
    with does_not_warn():
        assert call(model, batch).loss.item() == loss_without_packing(model)
    assert model.config.to_dict() == config


def test_model_that_passes_its_own_masks_to_its_text_model(batch):
    torch.manual_seed(0)
    text = dict(SIZES, intermediate_size=16, num_key_value_heads=2, head_dim=8)
    vision = dict(hidden_size=8, intermediate_size=8, num_hidden_layers=1, num_attention_heads=2)
    config = transformers.Gemma3Config(text_config=text, vision_config=vision)
    model = transformers.Gemma3ForConditionalGeneration(config)
    assert model(**batch).loss.item() == loss_without_packing(model)


def test_positional_arguments(batch):
    model = make_model()
    loss = model(batch["input_ids"], None, batch["position_ids"], labels=batch["labels"]).loss
    assert loss.item() == loss_without_packing(model)


def test_flattening_collator_of_transformers():
    model, rows = make_model(), [{"input_ids": tokens} for tokens in DOCUMENTS]
    [batch] = shardfeed.DataLoader(rows, 2, collate_fn=transformers.DataCollatorWithFlattening())
    assert model(**batch).loss.item() == loss_without_packing(model)


def test_peft(batch):
    peft = pytest.importorskip("peft")
    model = peft.get_peft_model(make_model(), peft.LoraConfig(task_type="CAUSAL_LM", init_lora_weights=False))
    assert model(**batch).loss.item() == model(**positions_only(batch)).loss.item() == loss_without_packing(model)


@pytest.mark.parametrize("select", [dict, positions_only])
def test_compiled_model_has_no_graph_break(batch, select):
    model = make_model()
    compiled = torch.compile(model, backend="eager", fullgraph=True)
    assert compiled(**select(batch)).loss.item() == loss_without_packing(model)


def test_compiled_model_ignores_use_cache_for_a_packed_batch(batch):
    model = make_model()
    loss = torch.compile(model, backend="eager")(**positions_only(batch), use_cache=True).loss
    assert loss.item() == loss_without_packing(model)


def test_mask_without_padding_is_refused(batch):
    with pytest.raises(ValueError, match="Call the model without an attention_mask"):
        make_model()(**positions_only(batch), attention_mask=torch.ones_like(batch["input_ids"]))


def test_first_of_four_position_axes_marks_the_documents(batch):
    from shardfeed._frameworks.packed_documents import _is_packed

    image_axes = torch.zeros(3, 1, 8, dtype=torch.long)
    assert _is_packed({"position_ids": torch.cat([batch["position_ids"][None], image_axes])})
    assert not _is_packed({"position_ids": torch.cat([torch.arange(8).view(1, 1, 8), image_axes])})


def test_other_inputs_keep_their_cache(batch):
    model, ids = make_model(), torch.tensor([[0, 0, 1, 2], [3, 4, 5, 6]])
    mask = (ids != 0).long()
    inputs = [
        {},
        {"position_ids": torch.arange(4)[None]},
        {"position_ids": torch.tensor([[0, 1, 7, 8]])},
        {"position_ids": (mask.cumsum(1) - 1).clamp(min=0), "attention_mask": mask},
    ]
    with does_not_warn():
        for arguments in inputs:
            assert any(isinstance(value, transformers.Cache) for value in model(ids, **arguments).values()), arguments
    options = dict(attention_mask=mask, max_new_tokens=4, do_sample=False, pad_token_id=0)
    assert torch.equal(model.generate(ids, **options), model.generate(ids, use_cache=False, **options))


def test_leak_that_cannot_be_prevented_is_reported(documents):
    bloom, hybrid = make_model("bloom"), make_model("lfm2", layer_types=["conv"])
    for model, advice in (bloom, "Dataset.bucket"), (hybrid, "flatten=True"):
        [batch] = Loader(documents.pack(8), 1)
        for _ in range(2):
            with pytest.raises(ValueError, match=f"attend to each other.*{advice}"):
                model(**batch)
        [batch] = Loader(documents.pack(8, strategy="concat"), 1)
        with warns_once(advice):
            model(**batch)
            model(**batch)


def test_second_model_is_checked(batch):
    make_model()(**batch)
    with pytest.raises(ValueError, match="attend to each other.*Dataset.bucket"):
        make_model("bloom")(**batch)


def test_arguments_that_hide_the_boundaries_raise(batch):
    model, ids = make_model(), batch["input_ids"]
    for arguments in {"attention_mask": torch.ones_like(ids)}, {"past_key_values": transformers.DynamicCache()}:
        with pytest.raises(ValueError, match="attend to each other.*without an attention_mask"):
            model(**batch, **arguments)


def test_generation_after_a_packed_batch_is_not_a_leak(batch):
    with does_not_warn():
        make_model("bloom").generate(batch["input_ids"], max_new_tokens=2, pad_token_id=0)


@pytest.mark.parametrize(
    "imports", ["shardfeed, transformers.modeling_utils", "transformers.modeling_utils, shardfeed"]
)
def test_order_of_imports_does_not_matter(imports):
    program = f"""
import {imports}, torch
model = transformers.LlamaModel(transformers.LlamaConfig(**{SIZES}, intermediate_size=16))
packed = model(torch.tensor([[1, 2, 3, 4]]), position_ids=torch.tensor([[0, 1, 0, 1]]))
torch.testing.assert_close(packed[0][:, 2:], model(torch.tensor([[3, 4]]))[0])
"""
    subprocess.run([sys.executable, "-c", program], check=True)
