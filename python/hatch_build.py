"""Build the Go command into the wheel, and put its source into the sdist."""

import json
import os
import re
import shutil
import subprocess
import tempfile
from pathlib import Path
from typing import Any, Dict, NamedTuple, Tuple

from hatchling.builders.hooks.plugin.interface import BuildHookInterface

PLATFORMS = {"linux": "manylinux_2_{}", "darwin": "macosx_12_0", "windows": "win"}
MACHINES = {
    ("linux", "amd64"): "x86_64",
    ("linux", "arm64"): "aarch64",
    ("darwin", "amd64"): "x86_64",
    ("darwin", "arm64"): "arm64",
    ("windows", "amd64"): "amd64",
    ("windows", "arm64"): "arm64",
}


class Library(NamedTuple):
    """A library for images that the program loads at run time."""

    name: str
    probe: str  # its name in shardfeed doctor
    file: str
    images: str  # the files that it decodes
    licenses: Tuple[str, ...]  # patterns in /usr/share
    credit: str = ""


LIBRARIES = [
    Library(
        "libjpeg-turbo",
        "turbojpeg",
        "libturbojpeg.so.0",
        "some JPEG files, such as CMYK ones,",
        ("doc/libturbojpeg*/copyright", "licenses/*turbo*/LICENSE*"),
        ", which is based in part on the work of the Independent JPEG Group",
    ),
    Library("libdeflate", "deflate", "libdeflate.so.0", "PNG files", ("doc/libdeflate0/copyright", "licenses/libdeflate*/COPYING", "licenses/libdeflate*/LICENSE*")),
    Library("libwebp", "webp", "libwebp.so.7", "WebP files", ("doc/libwebp7/copyright", "licenses/libwebp*/COPYING")),
]
SHARPYUV = "libsharpyuv.so.0"  # a part of libwebp since version 1.3, under the same licence
MACOS_LIBRARIES = ["libturbojpeg.dylib", "libdeflate.dylib", "libwebp.dylib", "libsharpyuv.0.dylib"]

# The fields of go list that name the files of a package, for any system.
SOURCES = ["GoFiles", "CgoFiles", "IgnoredGoFiles", "SFiles", "CFiles", "HFiles", "IgnoredOtherFiles", "EmbedFiles"]


class GoBuildHook(BuildHookInterface):
    """Runs go build. To build for another machine, set GOOS and GOARCH.

    SHARDFEED_WHEEL_LIBRARIES names a folder with all libraries and a file LICENSES, to use in place of this machine's.
    """

    def initialize(self, version: str, build_data: Dict[str, Any]) -> None:
        in_sdist = Path(self.root, "go")
        module = in_sdist if in_sdist.is_dir() else Path(self.root).parent
        if not (module / "go.mod").exists():
            raise SystemExit(f"Cannot build the wheel because {module} has no go.mod. Run `pip wheel ./python` in a clone of shardfeed.")
        if shutil.which("go") is None:
            raise SystemExit("Building shardfeed requires Go, but the go command was not found. Install Go from go.dev, or install your system's golang package.")

        # Without cgo the program needs no C compiler, and runs with any glibc.
        env = {"GOFLAGS": "-trimpath", **os.environ, "CGO_ENABLED": "0"}

        def go(*args: str, **variables: str) -> str:
            return subprocess.run(["go", *args], cwd=module, env={**env, **variables}, check=True, stdout=subprocess.PIPE, encoding="utf-8").stdout

        if self.target_name == "sdist":
            each_file = "".join("{{range .%s}}{{$.Dir}}/{{.}}\n{{end}}" % field for field in SOURCES)
            listing = ["list", "-deps", "-f", "{{if and .Module .Module.Main}}%s{{end}}" % each_file, "./cmd/shardfeed"]
            # Some packages are imported only for one system or CPU.
            files = sorted({file for system, machine in MACHINES for file in go(*listing, GOOS=system, GOARCH=machine).splitlines()})
            # Copy the files into one directory, which becomes the sdist's go directory.
            self.copies = tempfile.TemporaryDirectory()
            for file in [*files, module / "go.mod", module / "go.sum"]:
                if file and not str(file).endswith("_test.go"):
                    copy = Path(self.copies.name, Path(file).resolve().relative_to(module.resolve()))
                    copy.parent.mkdir(parents=True, exist_ok=True)
                    shutil.copyfile(file, copy)
            build_data["force_include"][self.copies.name] = "go"
            return

        target = json.loads(go("env", "-json", "GOOS", "GOARCH", "GOROOT"))
        system, machine = target["GOOS"], target["GOARCH"]
        if (system, machine) not in MACHINES:
            raise SystemExit(f"shardfeed has no wheels for {system}/{machine}. Set GOOS and GOARCH to one of {sorted(MACHINES)}.")

        folder = Path(self.root, "shardfeed", "bin")
        linux_libraries = [SHARPYUV, *(library.file for library in LIBRARIES)]
        for name in "shardfeed", "shardfeed.exe", "LICENSES", *linux_libraries, *MACOS_LIBRARIES:
            (folder / name).unlink(missing_ok=True)
        program = folder / ("shardfeed.exe" if system == "windows" else "shardfeed")
        go("build", "-ldflags=-s -w", "-o", str(program), "./cmd/shardfeed")
        modules = go("list", "-deps", "-f", "{{with .Module}}{{if not .Main}}{{.Path}}\t{{.Dir}}{{end}}{{end}}", "./cmd/shardfeed")
        text = licenses(f"{modules}\nGo\t{target['GOROOT']}")
        given = os.environ.get("SHARDFEED_WHEEL_LIBRARIES")
        if given:
            for name in {"linux": linux_libraries, "darwin": MACOS_LIBRARIES, "windows": []}[system]:
                shutil.copy(Path(given, name), folder / name)
            text += Path(given, "LICENSES").read_text(encoding="utf-8")
        elif system == "linux":
            for library in LIBRARIES:
                try:
                    files, license = find(library, program)
                    for name, file in files.items():
                        shutil.copy(file, folder / name)
                    text += f"\n=== {library.name}{library.credit}\n\n{license}\n"
                except OSError as error:
                    self.app.display_warning(f"{library.name} could not be included in the wheel, so {library.images} will be decoded more slowly on machines that lack this library. Cause: {error}")
        (folder / "LICENSES").write_text(text, encoding="utf-8")

        glibc = 17  # the program runs with any; no wheel needs less
        for file in folder.glob("*.so.*"):
            glibc = max([glibc, *(int(v) for v in re.findall(rb"\0GLIBC_2\.(\d+)", file.read_bytes()))])
        build_data["tag"] = f"py3-none-{PLATFORMS[system].format(glibc)}_{MACHINES[system, machine]}"
        build_data["pure_python"] = False

    def finalize(self, version: str, build_data: Dict[str, Any], artifact_path: str) -> None:
        if self.target_name == "sdist":
            self.copies.cleanup()


def find(library: Library, program: Path) -> Tuple[Dict[str, Path], str]:
    """Return the files of a library that the program finds on this machine, by name, and its licence."""
    out = subprocess.run([program, "doctor", "--probe", library.probe], check=True, stdout=subprocess.PIPE).stdout
    found = json.loads(out)
    if found.get("error"):
        raise FileNotFoundError(found["error"])
    path = Path(found["version"])
    files = {library.file: path}
    if SHARPYUV.encode() in path.read_bytes():
        files[SHARPYUV] = (path.parent / SHARPYUV).resolve(strict=True)
    for pattern in library.licenses:
        for file in Path("/usr/share").glob(pattern):
            return files, file.read_text(encoding="utf-8")
    raise FileNotFoundError(f"The license file for {found['version']} was not found in /usr/share.")


def licenses(modules: str) -> str:
    """Return the licences of the Go modules in the program, which must come with it."""
    text = []
    for line in sorted(set(filter(None, modules.splitlines()))):
        path, folder = line.split("\t")
        for file in sorted(Path(folder).iterdir()):
            if file.name.upper().startswith(("LICEN", "COPYING", "NOTICE")) and file.is_file():
                text.append(f"=== {path}: {file.name}\n\n{file.read_text(encoding='utf-8', errors='replace')}\n")
    return "\n".join(text)
