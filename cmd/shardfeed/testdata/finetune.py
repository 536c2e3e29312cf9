"""Repeats the first steps of a fine-tuning run of `shardfeed train` in PyTorch, and prints the results as JSON.

    python finetune.py WEIGHTS CHECKPOINTS AUGMENTED DIR BATCHES LR

DIR has the splits train and test. BATCHES is a JSON list with the sample numbers of each step. Only the new head comes
from the run's first checkpoint, because its initial values are random. AUGMENTED has the checkpoints of a run with
--augment, whose test loss shows whether both programs prepare test images alike.
"""

import json
import sys

import timm
import torch
from safetensors.torch import load_file
from torchvision import transforms
from torchvision.datasets import ImageFolder

weights_file, checkpoints, augmented_checkpoints, directory, batches, lr = sys.argv[1:]
to_input = [transforms.ToTensor(), transforms.Normalize([0.485, 0.456, 0.406], [0.229, 0.224, 0.225])]


def load_batch(data: ImageFolder, samples: list[int]) -> tuple[torch.Tensor, torch.Tensor]:
    images, labels = torch.utils.data.default_collate([data[i] for i in samples])
    return images, labels


train = ImageFolder(
    f"{directory}/train", transforms.Compose([transforms.Resize(224), transforms.CenterCrop(224), *to_input])
)
test = ImageFolder(
    f"{directory}/test", transforms.Compose([transforms.Resize(256), transforms.CenterCrop(224), *to_input])
)

initial = load_file(f"{checkpoints}/step-0/model.safetensors")
net = timm.create_model("resnet18", num_classes=len(train.classes))
net.load_state_dict(load_file(weights_file) | {name: initial[name] for name in ["fc.weight", "fc.bias"]})
optimizer = torch.optim.SGD(net.parameters(), float(lr), momentum=0.9)
losses = []
for samples in json.loads(batches):
    images, labels = load_batch(train, samples)
    loss = torch.nn.functional.cross_entropy(net(images), labels)
    optimizer.zero_grad()
    loss.backward()
    optimizer.step()
    losses.append(loss.item())

augmented = load_file(f"{augmented_checkpoints}/step-1/model.safetensors")
net.load_state_dict({name: tensor for name, tensor in augmented.items() if not name.startswith("optimizer.")})
images, labels = load_batch(test, list(range(len(test))))
test_loss = torch.nn.functional.cross_entropy(net.eval()(images), labels).item()
print(json.dumps({"Losses": losses, "AugmentedTestLoss": test_loss}))
