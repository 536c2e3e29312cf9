"""Check that DataLoader trains and resumes correctly in a plain DDP training loop."""

import torch

from drop_in import SAVE_AT, Model, Rows, check_drop_in_replacement


def train(run):
    if not torch.distributed.is_initialized():
        torch.distributed.init_process_group("gloo")
    data = Rows(run.noisy)
    sampler = torch.utils.data.DistributedSampler(data)
    loader = run.DataLoader(data, 3, sampler=sampler, num_workers=1)
    model = torch.nn.parallel.DistributedDataParallel(Model())
    optimizer = torch.optim.SGD(model.parameters(), 0.1, momentum=0.9)
    schedule = torch.optim.lr_scheduler.CosineAnnealingLR(optimizer, 3 * len(loader))
    parts = {"model": model, "optimizer": optimizer, "schedule": schedule, "loader": loader}
    file = f"{run.folder}-{sampler.rank}.pt"
    if run.resume:
        for name, state in torch.load(file, weights_only=True).items():
            parts[name].load_state_dict(state)
    for epoch in range(schedule.last_epoch // len(loader), 3):
        sampler.set_epoch(epoch)
        for batch in loader:
            loss = model(**batch)["loss"]
            optimizer.zero_grad()
            loss.backward()
            optimizer.step()
            schedule.step()
            run.record_step(loss.item(), schedule.get_last_lr()[0])
            if run.kill_after and schedule.last_epoch == SAVE_AT:
                torch.save({name: part.state_dict() for name, part in parts.items()}, file)


check_drop_in_replacement(train)
