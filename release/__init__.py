"""Build and check the files of a release. docs/development/releasing.md has the steps.

python3 -m release installs its Pythons and the tools of requirements.txt in a temporary folder, from conda-forge
and PyPI. It refuses uncommitted changes, a changelog or tag of another version, and a dist/ that isn't empty.
It writes these files to dist/, or nothing if a check fails:

    pypi/shardfeed-VERSION.tar.gz                           the sdist, with the Go source; a wheel from it needs Go
    pypi/shardfeed-VERSION-py3-none-manylinux_2_17_CPU.whl  the wheels for x86_64 and aarch64, built from the sdist
    pypi/shardfeed-VERSION-py3-none-macosx_12_0_CPU.whl     the same for macOS, on x86_64 and arm64
    shardfeed-VERSION-SYSTEM-CPU.tar.gz                     the command, with the libraries that must stay beside it
    SHA256SUMS                                              their checksums, for sha256sum -c

The same commit gives the same bytes, with the same versions of Go and zlib. The image libraries are conda-forge's
builds, never those of the build machine. To upgrade one, change its package and its checksum in libraries.py.

The checks run twine, and see that each binary has the CPU of its wheel and needs only glibc 2.17 or macOS 12. They
look for our license in the sdist and in each wheel and archive, and start the command of each archive for Linux.

On the oldest and the newest supported Python, the latest pip installs the wheel, the sdist and the clone's git URL.
Each installation must pass python/tests/installed.py and resume a Loader. The release's workflow also runs
installed.py on Macs and on arm64. Here, the command for the other CPU runs only with QEMU. On Debian:

    apt-get install qemu-user libc6-arm64-cross
    QEMU_LD_PREFIX=/usr/aarch64-linux-gnu python3 -m release
"""
