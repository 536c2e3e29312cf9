"""Writes image files, with what Pillow makes of each, to strict.jsonl.gz for strict_test.go.

The files are common ones of each mode, odd ones, and damaged copies. Written by Pillow 13.0.0.
On arm64, name the output arm64/strict.jsonl.gz: libjpeg-turbo gives other pixels there if its transform overflows.

For a longer comparison, name another output, the number of damaged copies of each file, and a seed:

    python strict.py /tmp/cases.jsonl.gz 300 2
    SHARDFEED_PILLOW=/tmp/cases.jsonl.gz go test -run Strict ..
"""

import base64
import gzip
import io
import json
import random
import struct
import sys
import warnings
import zlib
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from PIL import Image

Files = Iterator[tuple[str, bytes]]

HERE = Path(__file__).parent
ADAM7 = [(0, 0, 8, 8), (4, 0, 8, 8), (0, 4, 4, 8), (2, 0, 4, 4), (0, 2, 2, 4), (1, 0, 2, 2), (0, 1, 1, 2)]


def saved(kind: str, mode: str = "RGB", size: tuple[int, int] = (19, 21), **options: Any) -> bytes:
    """Return a file with smooth random colors."""
    noise = Image.frombytes("RGBA", (4, 4), random.Random(f"{size}").randbytes(64))
    image = Image.merge("RGBA", [band.resize(size) for band in noise.split()])
    file = io.BytesIO()
    (image if "A" in mode else image.convert("RGB")).convert(mode).save(file, kind, **options)
    return file.getvalue()


def exif(kind: int = 5, count: int = 1, value: bytes = b"\x26\0\0\0") -> bytes:
    """Return EXIF data with a resolution of this type."""
    entries = struct.pack("<HHI4sHHII", 0x11A, kind, count, value, 0x128, 3, 1, 2)
    return b"Exif\0\0II*\0" + struct.pack("<IH", 8, 2) + entries + struct.pack("<III", 0, 72, 1)


def with_segment(marker: int, data: bytes) -> bytes:
    file = saved("JPEG")
    return file[:2] + struct.pack(">BBH", 255, marker, len(data) + 2) + data + file[2:]


def resampled(across: int, down: int, size: tuple[int, int]) -> bytes:
    """Return a JPEG file with a subsampling that Pillow can't write, by changing the header of another."""
    columns, rows = -(-size[0] // (8 * across)), -(-size[1] // (8 * down))
    subsampling, height = (1, 8) if across * down == 2 else (2, 16)
    file = bytearray(saved("JPEG", size=(16 * columns, height * rows), subsampling=subsampling))
    at = file.index(b"\xff\xc0")
    file[at + 5 : at + 9] = struct.pack(">HH", size[1], size[0])
    file[at + 11] = across << 4 | down
    return bytes(file)


def chunk(kind: bytes, data: bytes) -> bytes:
    return struct.pack(">I", len(data)) + kind + data + struct.pack(">I", zlib.crc32(kind + data))


def png(
    color: int = 2,
    depth: int = 8,
    size: tuple[int, int] = (7, 6),
    interlaced: bool = False,
    before: bytes = b"",
    after: bytes = b"",
) -> bytes:
    """Return a PNG file with random values and filters, and with further chunks around its pixels."""
    r = random.Random(f"{color} {depth} {size}")
    bits = depth * {0: 1, 2: 3, 3: 1, 4: 2, 6: 4}[color]
    rows = b""
    for x, y, across, down in ADAM7 if interlaced else [(0, 0, 1, 1)]:
        width = len(range(x, size[0], across))
        for _ in range(y, size[1] if width else 0, down):
            rows += bytes([r.randrange(5)]) + r.randbytes((width * bits + 7) // 8)
    header = chunk(b"IHDR", struct.pack(">IIBBBBB", *size, depth, color, 0, 0, interlaced))
    palette = chunk(b"PLTE", r.randbytes(3 * min(1 << depth, 50))) if color == 3 else b""
    pixels = zlib.compress(rows)
    return (
        b"\x89PNG\r\n\x1a\n"
        + header
        + palette
        + before
        + chunk(b"IDAT", pixels[:9])
        + chunk(b"IDAT", pixels[9:])
        + after
        + chunk(b"IEND", b"")
    )


def riff(chunks: bytes) -> bytes:
    return b"RIFF" + struct.pack("<I", 4 + len(chunks)) + b"WEBP" + chunks


def common() -> Files:
    """Yield files that Go must decode itself."""
    for size in (1, 1), (2, 3), (4, 17), (5, 2), (35, 33):
        for progressive in False, True:
            for mode, subsampling in ("L", 0), ("RGB", 0), ("RGB", 1), ("RGB", 2), ("CMYK", 0), ("CMYK", 2):
                yield (
                    f"JPEG {mode} {subsampling} {size} {progressive=}",
                    saved("JPEG", mode, size, subsampling=subsampling, progressive=progressive, optimize=True),
                )
        for across, down in (1, 2), (4, 1), (1, 4):
            yield f"JPEG {across}x{down} {size}", resampled(across, down, size)
        for mode in "RGB", "RGBA":
            for lossless in False, True:
                yield f"WebP {mode} {size} {lossless=}", saved("WEBP", mode, size, lossless=lossless, exact=True)
    for color, depths in (0, (1, 2, 4, 8, 16)), (2, (8, 16)), (3, (1, 2, 4, 8)), (4, (8, 16)), (6, (8, 16)):
        for depth in depths:
            for size, interlaced in ((1, 1), False), ((7, 6), False), ((3, 9), True):
                yield f"PNG {color} {depth} {size} {interlaced=}", png(color, depth, size, interlaced)
    for color, depth, data in (
        (0, 1, b"\0\1"),
        (0, 4, b"\0\7"),
        (0, 8, b"\1\7"),
        (2, 8, b"\0\1" * 3),
        (2, 16, b"\7\1" * 3),
        (3, 8, b"\xff\0"),
        (3, 8, b"\1\2"),
    ):
        yield f"PNG {color} {depth} transparent {data!r}", png(color, depth, before=chunk(b"tRNS", data))
    text = (
        chunk(b"tEXt", b"a\0b")
        + chunk(b"zTXt", b"c\0\0" + zlib.compress(b"d"))
        + chunk(b"iTXt", b"e\0\1\0en\0f\0" + zlib.compress(b"g"))
    )
    yield (
        "PNG with text",
        png(before=text + chunk(b"gAMA", bytes(4)) + chunk(b"sRGB", b"\0"), after=text + chunk(b"tIME", bytes(7))),
    )
    for kind in "JPEG", "PNG", "WEBP":
        yield (
            f"{kind} with metadata",
            saved(kind, size=(9, 9), exif=exif(), icc_profile=b"profile", xmp=b"<x/>", comment=b"comment"),
        )
    yield "PNG with resolution", saved("PNG", size=(3, 3), dpi=(72, 72))
    yield "WebP lossless with metadata", saved("WEBP", size=(9, 9), lossless=True, exif=exif())
    yield "JPEG in RGB", saved("JPEG", keep_rgb=True)
    yield "JPEG with restarts", saved("JPEG", restart_marker_blocks=1)
    yield "JPEG progressive with restarts", saved("JPEG", restart_marker_blocks=1, progressive=True)
    yield "JPEG of quality 1", saved("JPEG", quality=1)
    yield "JPEG of quality 100", saved("JPEG", quality=100)
    yield "JPEG with large steps", saved("JPEG", qtables=[[300] * 64] * 2)
    yield "JPEG from Photoshop", with_segment(0xED, b"Photoshop 3.0\0" + b"8BIM\4\4\0\0\0\0\0\2ab")
    yield "JPEG with bytes after its end", saved("JPEG") + b"video"
    file = saved("JPEG", "CMYK")
    at = file.index(b"Adobe") + 11
    yield "JPEG in YCCK", file[:at] + b"\2" + file[at + 1 :]
    yield "PPM", saved("PPM", size=(3, 2))


def odd() -> Files:
    """Yield files that Pillow refuses or treats specially."""
    for marker, data in (
        (0xE0, b"JFIF\0"),
        (0xEE, b"Adobe"),
        (0xE2, b"ICC_PROFILE\0\1"),
        (0xED, b"Photoshop 3.0\x008BIM\4\4"),
        (0xDC, b"\0\1"),
    ):
        yield f"JPEG with {marker:x} {data!r}", with_segment(marker, data)
    for number in range(1, 14):
        yield f"JPEG with a resolution of type {number}", with_segment(0xE1, exif(number, 1, b"7\0\0\0"))
    file = saved("JPEG")
    yield "JPEG with the marker TEM", file[:2] + b"\xff\1" + file[2:]
    at = file.index(b"\xff\xdb") + 5
    yield "JPEG whose transform overflows", file[:at] + b"\xff" * 64 + file[at + 64 :]
    yield "JPEG without its end", file[:-2]
    yield "JPEG with arithmetic coding", file.replace(b"\xff\xc0", b"\xff\xc9")
    file = saved("JPEG", size=(35, 33), progressive=True)
    for scans in range(1, 10):
        yield f"JPEG with {scans} of 10 scans", b"\xff\xda".join(file.split(b"\xff\xda")[: scans + 1]) + b"\xff\xd9"
    for kind in "MPO", "PNG", "WEBP":
        for mode in ("RGB",) if kind == "MPO" else ("RGB", "RGBA"):
            yield (
                f"{kind} {mode} with two images",
                saved(kind, mode, (4, 4), save_all=True, append_images=[Image.new(mode, (4, 4))]),
            )

    large = zlib.compress(bytes((1 << 20) + 1))
    chunks = [
        (b"zTXt", b"a\0\0" + large),
        (b"iCCP", b"a\0\0" + large),
        (b"iTXt", b"a\0\1\0\0\0" + large),
        (b"zTXt", b"a\0\1"),
        (b"iCCP", b"a\0\1"),
        (b"iCCP", b"a\0"),
    ]
    chunks += [(b"tEXt", key + b"\0x") for key in (b"bbox", b"interlace", b"transparency", b"default_image")]
    chunks += [
        (kind, b"") for kind in (b"gAMA", b"cHRM", b"sRGB", b"pHYs", b"tRNS", b"acTL", b"fcTL", b"fdAT", b"a cd")
    ]
    for name, data in chunks:
        yield f"PNG with {name!r} {data[:14]!r}", png(before=chunk(name, data))
        yield f"PNG with a late {name!r} {data[:14]!r}", png(after=chunk(name, data))
    yield "PNG gray of 16 bits, transparent", png(0, 16, before=chunk(b"tRNS", b"\0\1"))
    yield "PNG with alpha beyond its palette", png(3, 2, before=chunk(b"tRNS", b"\xff" * 9 + b"\0"))

    file = saved("WEBP", "RGBA", exif=exif())
    for flag in range(8):
        yield f"WebP with flag {flag} changed", file[:20] + bytes([file[20] ^ 1 << flag]) + file[21:]
    yield "WebP with half a chunk", riff(file[12:] + b"XMP ")
    yield "WebP with two headers", riff(file[12:30] + file[12:])
    yield "WebP that begins with alpha", riff(file[30:])
    for kind, modes in ("BMP", "1 L P RGB RGBA"), ("TIFF", "L P RGB RGBA"), ("GIF", "L P"), ("PPM", "1 L"):
        for mode in modes.split():
            yield f"{kind} {mode}", saved(kind, mode, (3, 2))


def with_checksums(file: bytes) -> bytes:
    """Return a PNG file whose chunks have right checksums."""
    parts: list[bytes] = [file[:8]]
    rest = file[8:]
    while len(rest) >= 12 and (size := int.from_bytes(rest[:4], "big")) + 12 <= len(rest):
        parts.append(chunk(rest[4:8], rest[8 : 8 + size]))
        rest = rest[12 + size :]
    return b"".join(parts) + rest


def damaged(name: str, file: bytes, copies: int, seed: int) -> Files:
    r = random.Random(f"{name} {seed}")
    for _ in range(copies):
        at = r.randrange(len(file))
        value = r.choice(
            [0, 255, file[at] ^ 1 << r.randrange(8), (file[at] + 1) % 256, (file[at] - 1) % 256, r.randrange(256)]
        )
        if r.random() < 0.15:
            what, copy = f"cut at {at}", file[:at] + (b"\xff\xd9" if r.random() < 0.3 else b"")
        elif r.random() < 0.1:
            what, copy = f"without byte {at}", file[:at] + file[at + 1 :]
        else:
            what, copy = f"byte {at} set to {value}", file[:at] + bytes([value]) + file[at + 1 :]
        if file.startswith(b"\x89PNG") and r.random() < 0.7:
            what, copy = what + " with right checksums", with_checksums(copy)
        yield f"{name}, {what}", copy


def case(name: str, file: bytes, native: bool = False) -> str:
    found: dict[str, Any] = {"Name": name, "File": base64.b64encode(file).decode(), "Native": native}
    try:
        image = Image.open(io.BytesIO(file))
        found.update(Mode=image.mode, Width=image.width, Height=image.height)
        found["Sum"] = zlib.crc32(image.convert("RGB").tobytes())
    except Exception as error:
        found["Error"] = type(error).__name__
    return json.dumps(found) + "\n"


def main(output: str = str(HERE / "strict.jsonl.gz"), copies: str = "3", seed: str = "1") -> None:
    warnings.simplefilter("ignore")
    Image.MAX_IMAGE_PIXELS = 1 << 19  # the test skips larger files, which damage can make
    lines = [case(name, file) for name, file in odd()]
    for name, file in common():
        lines.append(case(name, file, native=True))
        lines += [case(*copy) for copy in damaged(name, file, int(copies), int(seed))]
    Path(output).write_bytes(gzip.compress("".join(lines).encode(), mtime=0))


if __name__ == "__main__":
    main(*sys.argv[1:])
