"""Validate and merge the file reading options of Dataset, Stream and Loader.

The options are translated to fields of pipeline.Config, the configuration of the Go process that reads the files.
"""

import dataclasses
import re
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from typing import Any, Protocol

import numpy

from . import images as image_options
from .checks import by_column, height_and_width, integer, number
from .images import Images
from .request import Request
from .sequences import is_sequence


class Series(Protocol):
    """A dict or pandas.Series that maps column names to values."""

    def items(self) -> Iterable[tuple[Any, Any]]: ...


def _columns_config(names: Any) -> Request:
    if isinstance(names, str):
        raise TypeError(f"columns must be a list of column names, but got a string. Use columns=[{names!r}].")
    if not all(isinstance(name, str) for name in names):
        raise TypeError(f"columns must be a list of column names, but got {names!r}.")
    if not len(names):
        raise ValueError(
            "columns must not be empty. Specify at least one column, or omit the option to read all columns."
        )
    return {"Columns": list(names)}


def normalize_fill(values: object) -> Mapping[str, object]:
    """Normalize the fill option to a dict keyed by column. A scalar gets the key "*", which means all columns."""
    if hasattr(values, "items"):
        return {str(name): value for name, value in values.items()}
    return {"*": values} if numpy.isscalar(values) else by_column("fill", values)


def _fill_config(given: object) -> Request:
    values = normalize_fill(given)
    texts = {name: value for name, value in values.items() if isinstance(value, str)}
    numbers = {name: number("fill", name, value) for name, value in values.items() if name not in texts}
    return {"FillText": texts, "Fill": numbers, "LooseFill": not isinstance(given, Mapping)}


def _types_config(types: Any) -> Request:
    """Split the types option into columns with a type name and columns with a list of categories."""
    plain, categories = {}, {}
    for column, declared in types.items():
        # Categories are given as a list or as a pandas.CategoricalDtype.
        names = declared if is_sequence(declared) else getattr(declared, "categories", None)
        if names is None:
            plain[column] = str(declared)
        else:
            categories[column] = [str(name) for name in names]
    return {"Types": plain, "Categories": categories}


def _csv_config(settings: object) -> Request:
    if not isinstance(settings, Mapping):
        raise TypeError(f"csv must be a dict such as {{'skiprows': 2}}, but got {settings!r}.")
    # None selects the default, but header=None means no header row.
    given = {name: value for name, value in settings.items() if value is not None or name == "header"}
    return {"CSV": {name: _encode_csv_setting(name, value) for name, value in given.items()}}


def _encode_csv_setting(name: str, value: object) -> str:
    """Return the text of a CSV setting. Indexes store this text and compare it, so it must not change."""
    if isinstance(value, Mapping) and value:
        raise TypeError(
            f"The csv setting {name} cannot be set by column, but got {value!r}. "
            "Pass a value that applies to all columns, or replace the values of one column in a transform."
        )
    if isinstance(value, Iterator):
        raise TypeError(f"The csv setting {name} cannot be an iterator. Convert it to a list.")
    if name == "na_values" and isinstance(value, str) and re.fullmatch(r"""\[[^,'"]*\]""", value):
        value = [value]  # Otherwise, text such as "[deleted]" would be parsed as a list.
    if isinstance(value, numpy.ndarray):
        value = value.tolist()
    if isinstance(value, Collection) and not isinstance(value, (str, bytes, bytearray)):
        return str(sorted(map(str, value)))
    return str(value)


# Each function checks an option, and returns the fields of Go's pipeline.Config that it sets.
OPTIONS: dict[str, Callable[[Any], Request]] = {
    "split": lambda v: {"Split": "+".join(map(str, v)) if is_sequence(v) else str(v)},
    "config": lambda v: {"Config": str(v)},
    "format": lambda v: {"Format": str(v)},
    "columns": _columns_config,
    "matrices": lambda v: {"Matrices": {name: list(of or ()) for name, of in v.items()}},
    "fill": _fill_config,
    "pad": lambda v: {
        "Pad": {name: None if x is None else number("pad", name, x) for name, x in by_column("pad", v).items()}
    },
    "pad_multiple": lambda v: {"PadMultiple": integer("pad_multiple", v, 1, 2**24)},
    "max_length": lambda v: {"MaxLength": integer("max_length", v, 1)},
    "images": image_options.config,
    "image_size": lambda v: {"Images": dict(zip(("Height", "Width"), height_and_width(v)))},
    "image_crop": lambda v: {"Images": {"Crop": v}},
    "image_flip": lambda v: {"Images": {"Flip": bool(v)}},
    "skip_bad": lambda v: {"SkipBad": integer("skip_bad", v, 0)},
    "copy_files": lambda v: {"CopyFiles": bool(v)},
    "types": _types_config,
    "csv": _csv_config,
    "field": lambda v: {"Field": str(v)},
    "orient": lambda v: {"Orient": str(v)},
    "tokens": lambda v: {"Tokens": integer("tokens", v, 1)},
    "token_type": lambda v: {"TokenType": numpy.dtype(v).name},
    "documents": lambda v: {"Documents": bool(v)},
    "end_of_text": lambda v: {"EndOfText": integer("end_of_text", v, 0)},
    "marker": lambda v: {"Marker": v},
}


def check_names(options: Iterable[str], parameters: Iterable[str] = ("path", "timeout")) -> None:
    """Raise TypeError for an unknown option, and suggest the closest valid name.

    parameters lists the caller's other arguments, which can also be suggested. The default is for Dataset.
    """
    for name in options:
        if name not in OPTIONS:
            import difflib  # Imported lazily, because it is only needed for this error.

            known = sorted({*OPTIONS, *parameters})
            nearest = difflib.get_close_matches(name.lower(), known, 1, 0.65)
            advice = f"Did you mean {nearest[0]!r}?" if nearest else f"Valid arguments are: {', '.join(known)}."
            raise TypeError(f"Got an unexpected keyword argument {name!r}. {advice}")


def config_of(options: Mapping[str, object]) -> Request:
    """Validate options and convert them to fields of Go's pipeline.Config. A None value selects the default."""
    check_names(options)
    options = image_options.from_omegaconf(options)
    image_options.check_shorthand(options)
    config: Request = {}
    for name, value in options.items():
        if value is not None:
            fields = OPTIONS[name](value)
            if "Images" in fields and "Images" in config:  # several options contribute to this field
                fields["Images"] = {**config["Images"], **fields["Images"]}
            config.update(fields)
    return config


# The defaults that aren't None.
_DEFAULTS = {"image_crop": "center", "image_flip": False, "skip_bad": 0, "documents": False}


def without_defaults(options: Mapping[str, object]) -> dict[str, Any]:
    """Return the options that differ from their defaults."""
    return {
        name: value
        for name, value in options.items()
        if value is not None and (name not in _DEFAULTS or value != _DEFAULTS[name])
    }


def apply_overrides(options: Mapping[str, Any], overrides: Mapping[str, Any]) -> dict[str, Any]:
    """Return a copy of options with overrides applied.

    images=Images(...) and the shorthand options, such as image_size, control the same settings, so either form
    overrides the other.
    """
    overrides = image_options.from_omegaconf(overrides)
    replaced = set(overrides)
    if isinstance(overrides.get("images"), Images):
        replaced.update(image_options.SHORTHAND)
    # end_of_text and marker only apply with documents=True.
    if not overrides.get("documents", True):
        replaced.update(["end_of_text", "marker"])
    merged = {name: value for name, value in options.items() if name not in replaced}
    merged.update(without_defaults(overrides))

    # Apply any new shorthand options to the inherited images option.
    images = merged.get("images")
    fields = {
        name.removeprefix("image_"): overrides[name]
        for name in image_options.SHORTHAND
        if overrides.get(name) is not None
    }
    if "images" in overrides or not fields:
        return merged
    if isinstance(images, Images):
        merged = {name: value for name, value in merged.items() if name not in image_options.SHORTHAND}
        merged["images"] = _replace_fields(images, fields)
    elif images is not None:
        # images is a dict by column. Shorthand options normally affect only the columns that it does not list, but
        # image_flip=False and image_crop="center" turn augmentation off for every column.
        resets = {
            name: value for name, value in fields.items() if name != "size" and value == _DEFAULTS["image_" + name]
        }
        merged["images"] = {column: _replace_fields(each, resets) for column, each in images.items()}
    return merged


def _replace_fields(images: Images, fields: Mapping[str, Any]) -> Images:
    """Return a copy of images with fields replaced. Changing the crop also clears scale, ratio and resize."""
    if fields.get("crop", images.crop) != images.crop:
        fields = {**fields, "scale": None, "ratio": None, "resize": None}
    return dataclasses.replace(images, **fields)
