"""Crop and flip an image and its mask together: python segmentation.py scenes.parquet

The data has the image columns "image" and "mask". The pixels of a mask are class numbers.
"""

import sys

from shardfeed import Images, Loader

if __name__ == "__main__":
    photo = Images(128, crop="random", flip=True, layout="chw", dtype="float32")
    loader = Loader(sys.argv[1], 4, columns=["image", "mask"], images={"image": photo, "mask": Images(mode="labels")})
    for batch in loader:
        print(batch["image"].shape, "classes:", batch["mask"].unique().tolist())
