"""Run a program's own torchvision transforms in Go, if it is certain that they are torchvision's.

    folders      finds the ImageFolder and the file behind a row
    transforms   turns a Compose into operations for Go, and Go's result into the input of the next transform
    operations   knows each stock transform; arguments reads its attributes
    metadata     reads the info of a Pillow image without decoding it
    stock        finds patches and settings that Go would bypass; originals compares code with its source

Nothing here imports torch, torchvision or Pillow before the program has.
"""
