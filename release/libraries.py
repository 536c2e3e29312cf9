"""The image libraries that are bundled with a release.

They come from conda-forge, which builds them for glibc 2.17, old macOS versions and both CPU architectures, and
keeps old packages available.
"""

import json
import shutil
from pathlib import Path
from typing import NamedTuple

from .tools import Failure, create_conda_env, sha256

GLIBC = 17  # the Linux wheels require glibc 2.17
MACOS = 12  # the macOS wheels require macOS 12, as Go does


class Target(NamedTuple):
    """A target platform, with the identifiers that different tools use for its OS and CPU architecture."""

    system: str  # GOOS
    cpu: str  # GOARCH
    machine: str  # the architecture name in a wheel's platform tag
    conda: str
    cpu_id: int  # the architecture's ID in an ELF, Mach-O or PE header

    def __str__(self) -> str:
        return f"{self.system}-{self.cpu}"

    def tag(self) -> str:
        """Return the platform tag for a wheel's file name."""
        prefixes = {"linux": f"manylinux_2_{GLIBC}", "darwin": f"macosx_{MACOS}_0", "windows": "win"}
        return f"{prefixes[self.system]}_{self.machine}"


LINUX_AMD64 = Target("linux", "amd64", "x86_64", "linux-64", 62)
LINUX_ARM64 = Target("linux", "arm64", "aarch64", "linux-aarch64", 183)
MACOS_AMD64 = Target("darwin", "amd64", "x86_64", "osx-64", 0x1000007)
MACOS_ARM64 = Target("darwin", "arm64", "arm64", "osx-arm64", 0x100000C)
WINDOWS_AMD64 = Target("windows", "amd64", "amd64", "win-64", 0x8664)

# For each target and conda-forge package, the files to bundle and their SHA-256 checksums.
PACKAGES: dict[Target, dict[str, dict[str, str]]] = {
    LINUX_AMD64: {
        "libjpeg-turbo=3.2.0=hb03c661_1": {
            "libturbojpeg.so.0": "d9729bf4a7b5350a0100bcd024844389504ae446e1e220951cf75d1c0d3d7be8"
        },
        "libdeflate=1.25=hd45a770_1": {
            "libdeflate.so.0": "6f6e9a96b4735c5dff9987d8f292f91ef615616d71ccfae76822cfb6da0ea3de"
        },
        "libwebp-base=1.6.0=hd42ef1d_1": {
            "libwebp.so.7": "54491b4b810128b52895134aeff75e6de308365e93b59fd7c3b0278b54ca6a31",
            "libsharpyuv.so.0": "5506179ef4b8fb9d513d2f76366ccc2eb63cd06c7e17d7f26d1853d986f7febb",
        },
    },
    LINUX_ARM64: {
        "libjpeg-turbo=3.2.0=he30d5cf_1": {
            "libturbojpeg.so.0": "d1d156df44bb964e6f79e9148ebe3d623b9fce237a42cbebbed7f665205fa563"
        },
        "libdeflate=1.25=hfa851ae_1": {
            "libdeflate.so.0": "0a0b90bc7dee62ba4a49ce83b67c2ca6a6c87c9379c494817b6f4b5687ba6079"
        },
        "libwebp-base=1.6.0=ha2e29f5_1": {
            "libwebp.so.7": "912d14ad7faa22cd565b36970f05ef02172e24f3b2043c5cf6d2ee93efa52359",
            "libsharpyuv.so.0": "d847164efab0799e3b59f580df8c99b5e1a730fbdd501284e5c63b0d495ea753",
        },
    },
    MACOS_AMD64: {
        "libjpeg-turbo=3.0.0=h0dc2134_1": {
            "libturbojpeg.dylib": "8dce46f64719c4b2f9e719d9bd7a80a0879f0bf02efe88741a66f588940f6d13"
        },
        "libdeflate=1.20=h49d49c5_0": {
            "libdeflate.dylib": "e8167c95983b2d300fa8da9ba7e393c6f7cb6edea46e178a3d8151dd17f35085"
        },
        "libwebp-base=1.4.0=h10d778d_0": {
            "libwebp.dylib": "64a869bc9d9dc26d115ad9ad544131bdf986143c069df8bb9862119345a077c3",
            "libsharpyuv.0.dylib": "290f61392e654eedf47ffe03f533365965a7b4910254a8fbff1424e863c7ba7a",
        },
    },
    MACOS_ARM64: {
        "libjpeg-turbo=3.0.0=hb547adb_1": {
            "libturbojpeg.dylib": "bb0d90c9d183ab34a91fb7999be0b81e1d4c6e6ddb500f0dfbc3b80a22420a56"
        },
        "libdeflate=1.20=h93a5062_0": {
            "libdeflate.dylib": "574f2df26fe216de84b4bc47277cbd02e8662579ae3c9715ee3395e1b82ae042"
        },
        "libwebp-base=1.4.0=h93a5062_0": {
            "libwebp.dylib": "547d995bf275d222fbf26d15837ce9411745377c947f64e461bd3b81cf247615",
            "libsharpyuv.0.dylib": "0450494cb2424009c7d6d415d87a799f5b8fc6ff71302b165746d4d000da33be",
        },
    },
    WINDOWS_AMD64: {},  # the command loads no libraries on Windows
}

_CREDITS = {"libjpeg-turbo": ", which is based in part on the work of the Independent JPEG Group"}


def fetch(target: Target, folder: Path) -> None:
    """Download the libraries for target into a new folder, and add a LICENSES file, for python/hatch_build.py."""
    prefix = folder / "packages"
    folder.mkdir()
    if PACKAGES[target]:
        create_conda_env(prefix, "--platform", target.conda, "--no-deps", *PACKAGES[target])
    licenses = ""
    for package, files in PACKAGES[target].items():
        for file, checksum in files.items():
            shutil.copyfile(prefix / "lib" / file, folder / file)
            found = sha256(folder / file)
            if found != checksum:
                raise Failure(
                    f"{file} in package {package} has checksum {found}, but release/libraries.py expects {checksum}"
                )
        name, version, build = package.split("=")
        record = json.loads((prefix / "conda-meta" / f"{name}-{version}-{build}.json").read_bytes())
        licenses += f"\n=== {name.removesuffix('-base')} {version}{_CREDITS.get(name, '')}\n\n"
        for text in sorted(Path(record["link"]["source"], "info", "licenses").iterdir()):
            licenses += text.read_text(encoding="utf-8")
    (folder / "LICENSES").write_text(licenses, encoding="utf-8")
