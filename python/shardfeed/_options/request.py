"""Declare the request with which Python asks the reader process to open a dataset."""

from collections.abc import Mapping
from typing import Any, TypedDict


class Request(TypedDict, total=False):
    """The fields of Go's feed.Request that Python sets. The Go struct documents them.

    Go ignores unknown keys, so a test in cmd/shardfeed/internal/feed checks these against the struct.
    """

    # Which data to open.
    Path: str
    Snapshot: str | None
    Stream: dict[str, Any]
    Scan: dict[str, Any]
    Operation: dict[str, Any]
    Length: int
    Declared: str | None
    Split: str
    Config: str

    # How to decode the files.
    Format: str
    Columns: list[str]
    Matrices: dict[str, list[str]]
    Fill: Mapping[str, str | None]
    FillText: dict[str, str]
    LooseFill: bool
    Pad: Mapping[str, str | None]
    PadMultiple: int
    MaxLength: int
    Images: dict[str, Any]
    SkipBad: int
    CopyFiles: bool
    Types: dict[str, str]
    Categories: dict[str, list[str]]
    CSV: dict[str, str]
    Field: str
    Orient: str
    Tokens: int
    TokenType: str
    Documents: bool
    EndOfText: int
    Marker: str

    # Which samples this rank reads.
    BatchSize: int
    Accumulation: int
    Order: str
    Seed: int
    Tail: str
    DropLast: bool
    AllowChanges: bool
    OwnSampler: bool
    Rank: int
    World: int

    # What Go sends back.
    AsRows: bool
    OnlyListing: bool
    Keep: str
    Origins: bool
    DropBad: bool
    ImageBytes: bool

    # How the reader process runs.
    LocalRanks: int
    RanksOnCores: float
    Workers: int
    AutoWorkers: bool
    PrefetchFactor: int
    PrefetchBytes: int
    OpenTimeout: int  # in nanoseconds
    Timeout: int  # in nanoseconds
    Parent: int
    Temporary: str
