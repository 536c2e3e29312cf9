"""write() stores a transform's modifications, even if the new value closely resembles the original."""

import io

import pyarrow
import pyarrow.parquet
from PIL import Image

import shardfeed


def write_and_open(path, data, **options):
    shardfeed.write(path, data, num_workers=0, **options)
    return shardfeed.Dataset(path)


def encode_png(image):
    file = io.BytesIO()
    image.save(file, "PNG")
    return file


def test_modified_image_palette_is_stored(tmp_path):
    image = Image.new("P", (2, 2))
    image.putpalette([255, 0, 0])

    def recolor(row):
        row["image"].putpalette([0, 0, 255])
        return row

    data = write_and_open(tmp_path / "out", write_and_open(tmp_path / "source", [{"image": image}]), transform=recolor)
    assert data[0]["image"].convert("RGB").getpixel((0, 0)) == (0, 0, 255)


def test_pixel_edits_to_opened_image_are_stored(tmp_path):
    png_file = tmp_path / "black.png"
    png_file.write_bytes(encode_png(Image.new("RGB", (2, 2))).getvalue())
    with Image.open(png_file) as image:
        image.putpixel((0, 0), (1, 2, 3))
        assert write_and_open(tmp_path / "out", [{"image": image}])[0]["image"].getpixel((0, 0)) == (1, 2, 3)


def test_partly_modified_list_is_not_cast_back_to_float32(tmp_path):
    column = pyarrow.array([[1.0, 2.0]], pyarrow.list_(pyarrow.float32(), 2))
    pyarrow.parquet.write_table(pyarrow.table({"v": column}), tmp_path / "a.parquet")
    loader = shardfeed.Loader(
        tmp_path / "a.parquet", 1, as_="numpy", num_workers=0, transform=lambda row: {"v": [row["v"][0], 0.1]}
    )
    assert next(iter(loader))["v"].tolist() == [[1.0, 0.1]]


def test_dict_keys_resembling_type_tags_round_trip(tmp_path):
    row = {"object": {"$$decimal": ["1"]}, "list": [{"$$bytes": ["AA=="]}]}
    assert write_and_open(tmp_path / "out", [row])[0] == row
