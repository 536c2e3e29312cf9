"""Check that a Loader can replace a DataLoader in Accelerate, Trainer and Lightning, or warns with advice."""

import contextlib
import os
import warnings
from unittest import mock

import lightning
import pytest
import torch
import torch.distributed as dist
import torch.distributed.checkpoint as checkpoint
import transformers
from accelerate import Accelerator, DataLoaderConfiguration
from accelerate.state import AcceleratorState
from accelerate.utils import DeepSpeedPlugin
from lightning.fabric.strategies import ModelParallelStrategy
from lightning.pytorch.strategies import DDPStrategy
from torch.distributed.device_mesh import init_device_mesh
from torch.utils.data import BatchSampler, DataLoader, DistributedSampler, RandomSampler

from common import fork_ranks
from scenarios import scenario
from shardfeed import Dataset, Loader, concat, write
from with_transformers import ShardTrainer


@contextlib.contextmanager
def capture_loader_warnings():
    """Yield a list that is filled with the Loader's warning messages when the with block exits."""
    phrases = "a Loader", "A Loader", "without its saved state", "Documents packed"
    messages = []
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        yield messages
    messages.extend(str(each.message) for each in caught if any(phrase in str(each.message) for phrase in phrases))


@contextlib.contextmanager
def warns_once(words):
    with capture_loader_warnings() as messages:
        yield
    assert len(messages) == 1 and words in messages[0], messages


@contextlib.contextmanager
def does_not_warn():
    with capture_loader_warnings() as messages:
        yield
    assert messages == []


def make_loader(rows=16, size=2, **options):
    return Loader(range(rows), size, num_workers=0, **options)


def rows(batches):
    return [batch.tolist() for batch in batches]


def gather_from_ranks(value):
    values = [None, None]
    dist.all_gather_object(values, value)
    return values


@scenario
def warns_about_unsharded_sampler(rank):
    accelerator = Accelerator()
    same = {"sampler": range(16)}, {"size": 1, "batch_sampler": BatchSampler(RandomSampler(range(16)), 3, False)}
    shards = (
        {"sampler": range(rank, 16, 2)},
        {"sampler": DistributedSampler(range(16))},
        {"size": 1, "batch_sampler": [[rank]] * 8},
    )
    for options in *same, *shards:
        loader = accelerator.prepare(make_loader(**options))
        with warns_once("DistributedSampler") if options in same else does_not_warn():
            rows(loader)
            rows(loader)
    with does_not_warn():
        rows(make_loader(sampler=range(16)))  # each rank evaluates all rows


@scenario
def split_batches_is_rejected():
    splitting = Accelerator(dataloader_config=DataLoaderConfiguration(split_batches=True))
    with pytest.raises(ValueError, match="Disable split_batches and divide batch_size"):
        splitting.prepare(make_loader(size=4))
    assert [len(batch) for batch in Accelerator().prepare(make_loader(size=2))] == [2] * 4
    assert len(rows(splitting.prepare(make_loader(size=4, rank=0, world_size=1)))) == 4  # each rank reads all rows

    data = [{"input_ids": torch.tensor([i])} for i in range(16)]
    with pytest.raises(ValueError, match="Disable split_batches"):
        train(Loader(data, 2, num_workers=0), accelerator_config={"split_batches": True})
    train(Loader(data, 1, num_workers=0), accelerator_config={"split_batches": True})  # the batch is already divided


@scenario
def split_batches_is_allowed_on_one_rank():
    splitting = Accelerator(dataloader_config=DataLoaderConfiguration(split_batches=True))
    assert rows(splitting.prepare(make_loader())) == rows(make_loader())


@scenario
def deepspeed_receives_batch_size():
    """Accelerator.prepare passes the Loader's batch size to DeepSpeed, which is mocked as it isn't installed."""
    accelerator = Accelerator()
    plugin = mock.Mock(DeepSpeedPlugin, deepspeed_config={}, is_train_batch_min=True)
    plugin.is_auto.side_effect = lambda name: name not in plugin.deepspeed_config
    with (
        mock.patch.object(Accelerator, "distributed_type", "DEEPSPEED"),
        mock.patch.object(AcceleratorState, "deepspeed_plugin", plugin),
        mock.patch.object(Accelerator, "_prepare_deepspeed", lambda self, *loaders: [dict(plugin.deepspeed_config)]),
    ):
        assert accelerator.prepare(make_loader(size=4), make_loader(size=8)) == {"train_micro_batch_size_per_gpu": 4}


@scenario
def distributed_checkpoint_verifies_sampler(rank):
    """A distributed checkpoint resumes exactly, and a changed sampler seed is detected.

    Adding a key to the state changes which rank's Loader values the checkpoint stores, so both cases are checked.
    """

    def start(seed):
        return make_loader(sampler=DistributedSampler(range(16), seed=seed))

    first, same, other = start(1), start(1), start(2)
    batches = iter(first)
    next(batches)
    states = [{"a": 0, "loader": first}, {"loader": first}]
    for i, state in enumerate(states):
        checkpoint.save(state, checkpoint_id=f"checkpoint-{i}")
    want, checkers = rows(batches), []
    for i, state in enumerate(states):
        same.set_epoch(0)
        checkpoint.load({**state, "loader": same}, checkpoint_id=f"checkpoint-{i}")
        assert rows(same) == want
        other.set_epoch(0)
        checkpoint.load({**state, "loader": other}, checkpoint_id=f"checkpoint-{i}")
        refused = False
        try:
            rows(other)
        except ValueError as error:
            refused = "differ from the saved run" in str(error)
        checkers.append(gather_from_ranks(refused).index(True))
        other = start(2)
    assert sorted(checkers) == [0, 1]


def training_arguments(**options):
    quiet = dict(report_to="none", disable_tqdm=True, save_strategy="no")
    return transformers.TrainingArguments(
        "run", per_device_train_batch_size=2, max_steps=1, use_cpu=True, **quiet, **options
    )


class Model(torch.nn.Linear):
    def forward(self, input_ids):
        return {"loss": super().forward(input_ids.float()).sum()}


def train(loader, model=None, kind=transformers.Trainer, **options):
    class FixedLoaderTrainer(kind):
        def get_train_dataloader(self):
            return loader

    FixedLoaderTrainer(model or Model(1, 1), training_arguments(**options)).train()


@scenario
def warns_about_ignored_trainer_options():
    class GroupingTrainer(transformers.Trainer):
        def _get_train_sampler(self, dataset=None):
            return [i // 4 for i in range(16)]

    data = [{"input_ids": torch.tensor([i])} for i in range(16)]
    by_length = {"train_sampling_strategy": "group_by_length"}
    for words, options, trainer_options in [
        ("DistributedSampler", {"sampler": range(16)}, {}),
        ("group_by_length", {}, by_length),
        ("python -m shardfeed", {}, {"kind": GroupingTrainer}),
        ("", {"sampler": DistributedSampler(data)}, by_length),
        ("", {}, {}),
    ]:
        with warns_once(words) if words else does_not_warn():
            train(Loader(data, 2, num_workers=0, **options), **trainer_options)

    class GroupingShardTrainer(ShardTrainer, GroupingTrainer):
        pass

    for batch in GroupingShardTrainer(Model(1, 1), training_arguments(), train_dataset=data).get_train_dataloader():
        assert batch["input_ids"][0] == batch["input_ids"][1]


@scenario
def stops_if_model_mixes_packed_documents():
    sizes = dict(
        vocab_size=8,
        hidden_size=8,
        intermediate_size=8,
        num_hidden_layers=2,
        num_attention_heads=2,
        num_key_value_heads=2,
    )
    hybrid = transformers.Lfm2ForCausalLM(transformers.Lfm2Config(**sizes, layer_types=["conv", "full_attention"]))
    documents = Dataset("documents")
    for packed in documents.pack(8), concat([documents.pack(8), documents.pack(8, strategy="concat")]):
        loader = Loader(packed, 2)
        for _ in range(2):  # a second attempt fails too
            with pytest.raises(ValueError, match="attend to each other.*flatten=True.*strategy=.concat"):
                train(loader, hybrid)
    with warns_once("flatten=True"):
        train(Loader(documents.pack(8, strategy="concat"), 2), hybrid)
    bloom = transformers.BloomForCausalLM(transformers.BloomConfig(vocab_size=8, hidden_size=8, n_layer=1, n_head=2))
    with pytest.raises(ValueError, match="attend to each other.*Dataset.bucket"):
        train(Loader(documents.pack(8), 2), bloom)
    with does_not_warn():
        labeled = dict(transform=lambda row: {**row, "labels": row["input_ids"]}, num_workers=0)
        train(Loader(documents.bucket(8), 1, **labeled), bloom)


@scenario
def packed_rows_have_the_loss_of_their_documents():
    class RecordingTrainer(transformers.Trainer):
        def get_train_dataloader(self):
            return loader

        def get_eval_dataloader(self, eval_dataset=None):
            return loader

        def compute_loss(self, model, inputs, return_outputs=False, **options):
            outputs = self.call_model(model, inputs)
            losses.append(outputs.loss.item() * (inputs["labels"][:, 1:] != -100).sum().item())
            return (outputs.loss, outputs) if return_outputs else outputs.loss

        def call_model(self, model, inputs):
            return model(**inputs)

    class CachelessTrainer(RecordingTrainer):
        def call_model(self, model, inputs):
            return model(**inputs, use_cache=False)

    class SelectingTrainer(RecordingTrainer):
        def call_model(self, model, inputs):
            return model(inputs["input_ids"], position_ids=inputs["position_ids"], labels=inputs["labels"])

    class IteratingCallback(transformers.TrainerCallback):
        def on_train_begin(self, *args, **options):
            list(Loader(Dataset("documents").pack(8), 2))
            assert model.config.use_cache

    torch.manual_seed(0)
    sizes = dict(hidden_size=16, intermediate_size=16, num_hidden_layers=1, num_attention_heads=2)
    model = transformers.LlamaForCausalLM(transformers.LlamaConfig(vocab_size=8, initializer_range=0.5, **sizes))
    documents = [torch.tensor([row["input_ids"]]) for row in Dataset("documents")]
    alone = sum(model(input_ids=ids, labels=ids).loss.item() * (ids.numel() - 1) for ids in documents)
    kinds = RecordingTrainer, CachelessTrainer, SelectingTrainer
    for kind, checkpointing in *((kind, False) for kind in kinds), (RecordingTrainer, True):
        loader, losses = Loader(Dataset("documents").pack(8), 1), []
        arguments = training_arguments(learning_rate=0.0, gradient_checkpointing=checkpointing)
        arguments.max_steps, arguments.prediction_loss_only = len(loader), True
        trainer = kind(model, arguments, eval_dataset=[0], callbacks=[IteratingCallback()])
        for run in trainer.train, trainer.evaluate:
            model.config.use_cache = True  # the default before transformers 5
            losses.clear()
            with does_not_warn():
                run()
            assert sum(losses) == pytest.approx(alone, rel=1e-5), (kind, checkpointing, run)
    assert model.generation_config.use_cache


@scenario
def leak_is_judged_by_the_arguments_of_the_model():
    """In transformers 4, which is simulated here, OPT ignores the boundaries in position_ids, but accepts a mask."""

    def trainer_that_calls(call_model):
        class CustomTrainer(transformers.Trainer):
            def compute_loss(self, model, inputs, **options):
                return call_model(model, inputs["input_ids"], inputs["position_ids"])

        return CustomTrainer

    def with_mask(model, ids, positions):
        documents = (positions == 0).cumsum(1)
        mask = (documents[:, :, None] == documents[:, None, :]).tril()[:, None]
        return model(ids, attention_mask=mask, position_ids=positions, labels=ids).loss

    def first_document(model, ids, positions):
        return model(ids[:1, :2], labels=ids[:1, :2]).loss

    leaking_calls = (
        lambda model, ids, positions: model(ids, attention_mask=None, position_ids=positions, labels=ids).loss,
        lambda model, ids, positions: model(input_ids=ids[:, :-1]).logits.sum(),
        lambda model, ids, positions: model.model(ids, position_ids=positions).last_hidden_state.sum(),
    )
    sizes = dict(vocab_size=8, hidden_size=8, ffn_dim=8, num_hidden_layers=1, num_attention_heads=2)
    model = transformers.OPTForCausalLM(transformers.OPTConfig(**sizes))
    loader = Loader(Dataset("documents").pack(8), 2)
    with mock.patch("shardfeed._frameworks.packed_documents.is_before", return_value=True):
        for call_model in leaking_calls:
            with pytest.raises(ValueError, match="attend to each other.*Dataset.bucket"):
                train(loader, model, trainer_that_calls(call_model))
        with does_not_warn():
            train(loader, model, trainer_that_calls(with_mask))
        with warns_once("Dataset.bucket"):
            train(loader, model, trainer_that_calls(first_document))
    assert not any(module._forward_pre_hooks for module in model.modules())


@scenario
def loader_uses_accelerate_device_mesh(rank):
    accelerator, loader, own = Accelerator(), make_loader(shuffle=False), make_loader(sampler=range(16))
    released = {"epoch": 0, "batch": 7, "order": "sampler", "seed": 0, "rank": rank, "world_size": 2}
    for shape in (1, 2), (2, 1):
        mesh = init_device_mesh("cpu", shape, mesh_dim_names=("dp_shard", "tp"))
        accelerator.state.device_mesh = mesh
        theirs = accelerator.prepare(DataLoader(range(16), 2))
        assert sorted(sum(rows(loader), [])) == list(range(16))[rank % shape[0] :: shape[0]]
        assert len(loader) == len(theirs)
        own.load_state_dict(released)
        assert rows(own) == [[14, 15]]
    accelerator.state.device_mesh = None


@scenario
def lightning_tensor_parallel_ranks_get_all_rows():
    class TensorParallel(DDPStrategy):
        distributed_sampler_kwargs = {"num_replicas": 1, "rank": 0}  # the same values as in ModelParallelStrategy

    class PredictionModule(lightning.LightningModule):
        def predict_step(self, batch):
            return batch.tolist()

    trainer = lightning.Trainer(strategy=TensorParallel(), devices=2, logger=False, enable_progress_bar=False)
    assert sum(trainer.predict(PredictionModule(), make_loader(shuffle=False)), []) == list(range(16))


@scenario
def fabric_tensor_parallel_ranks_get_all_rows():
    fabric = lightning.Fabric(
        accelerator="cpu", devices=2, strategy=ModelParallelStrategy(lambda model, mesh: model, 1, 2)
    )
    fabric.launch()
    assert sum(rows(make_loader(shuffle=False)), []) == list(range(16))


@scenario
def prepare_moves_batches_to_device():
    """A prepared Loader moves batches to the Accelerator's device. The meta device stands in for a GPU."""
    os.environ["ACCELERATE_TORCH_DEVICE"] = "meta"
    del os.environ["ACCELERATE_USE_CPU"]
    accelerator = Accelerator()
    assert next(iter(accelerator.prepare(make_loader()))).is_meta
    assert next(iter(accelerator.prepare_data_loader(make_loader()))).is_meta
    assert not next(iter(accelerator.prepare(make_loader(device="cpu")))).is_meta
    assert not next(iter(accelerator.prepare(make_loader(), device_placement=[False]))).is_meta
    on_cpu = Loader(
        "documents", pad={"input_ids": 0}, collate_fn=lambda batch: torch.tensor(batch["input_ids"].numpy())
    )
    assert next(iter(accelerator.prepare(on_cpu))).is_meta


def check(rank, world):
    if world == 1:
        prepare_moves_batches_to_device()
        return
    warns_about_unsharded_sampler(rank)
    split_batches_is_rejected()
    deepspeed_receives_batch_size()
    distributed_checkpoint_verifies_sampler(rank)
    loader_uses_accelerate_device_mesh(rank)
    warns_about_ignored_trainer_options()
    stops_if_model_mixes_packed_documents()
    lightning_tensor_parallel_ranks_get_all_rows()


write("documents", [{"input_ids": list(range(1, n))} for n in (4, 5, 3, 6, 4, 3)])
for world in 1, 2:
    fork_ranks(check, world)
fork_ranks(lambda rank, world: packed_rows_have_the_loss_of_their_documents(), 1)
fork_ranks(lambda rank, world: leak_is_judged_by_the_arguments_of_the_model(), 1)
fork_ranks(lambda rank, world: split_batches_is_allowed_on_one_rank(), 1)
fork_ranks(lambda rank, world: fabric_tensor_parallel_ranks_get_all_rows(), 2)
