#!/usr/bin/env bash
# install.sh WHAT installs a dependency of .ci/run. The case statement at the end lists the choices. Everything except
# system packages is kept in the user's cache directory for the next run.
set -euo pipefail
cd "$(dirname "$0")/.."

skip() { echo "SKIPPED $1: $2"; }
add() { apt-get update && apt-get install -y --no-install-recommends "$@"; }
has_library() { ldconfig -p | grep -F "$1" >/dev/null; }
has_mpi() { command -v mpicc >/dev/null && command -v mpirun >/dev/null; }
install_system_packages() {
	local why="it could not be installed"
	has_library libopenblas.so.0 || add libopenblas0-pthread || skip "the tests of OpenBLAS" "$why"
	has_library libturbojpeg.so.0 || add libturbojpeg0 || add libturbojpeg || skip "the tests of libjpeg-turbo" "$why"
	has_library libdeflate.so.0 || add libdeflate0 || skip "the tests of libdeflate" "$why"
	has_library libwebp.so.7 || add libwebp7 || skip "the tests of libwebp" "$why"
	has_mpi || add libopenmpi-dev openmpi-bin || skip "the package openmpi-bin" "$why"
	command -v slurmctld >/dev/null || add slurmctld slurmd slurm-client || skip "the tests of Slurm" "$why"
	{ command -v qemu-aarch64 && test -d /usr/aarch64-linux-gnu/lib; } >/dev/null || add qemu-user libc6-arm64-cross || skip "the package qemu-user" "$why"
	command -v aarch64-linux-gnu-gcc >/dev/null || [ "${1:-}" != all ] || add gcc-aarch64-linux-gnu libc6-dev-arm64-cross || skip "the compiler for arm64" "$why"
	{ command -v sshfs && test -x /usr/lib/openssh/sftp-server; } >/dev/null || add sshfs openssh-sftp-server || skip "the tests on sshfs" "$why"
	command -v rclone >/dev/null || add rclone fuse3 || skip "the tests on rclone" "$why"
	command -v s3fs >/dev/null || [ "${1:-}" != all ] || add s3fs || skip "the tests on s3fs" "$why"
	{ command -v wine && command -v x86_64-w64-mingw32-gcc; } >/dev/null || add wine wine64 gcc-mingw-w64-x86-64-win32 || skip "the package wine" "$why"
	command -v ip >/dev/null || add iproute2 || skip "the package iproute2" "$why"
}

packages=python/tests/requirements.txt
venv=${XDG_CACHE_HOME:-$HOME/.cache}/shardfeed/python
python=${SHARDFEED_PYTHON:-$venv/bin/python}
install_python() {
	# The requirements file is copied last. If the copy is missing, an earlier run was interrupted.
	if cmp -s "$packages" "$venv/requirements.txt" && "$python" -c ''; then
		return
	fi
	"python$(<.python-version)" -m venv --clear "$venv"
	if ! "$venv/bin/pip" install --no-compile --no-deps -r "$packages"; then
		# The frameworks are unavailable on some systems, but many tests can run without them.
		grep -Ev '^(torch|jax|nvidia|lightning|accelerate|timm)' "$packages" |
			"$venv/bin/pip" install --no-compile --no-deps -r /dev/stdin
		return 1
	fi
	bench/peers/without-cuda "$python"
	"$python" -c 'import torch'
	cp "$packages" "$venv"
}

# The tests load a tokenizer and a ResNet from the Hugging Face cache. Without them, two tests are skipped (or fail in
# CI).
fetch_models() {
	timeout 240 "$python" - <<-'EOF' || echo "the models could not be fetched" >&2
		from huggingface_hub import hf_hub_download, try_to_load_from_cache
		for model, names in {
		    "distilbert/distilgpt2": ["config.json", "tokenizer_config.json", "vocab.json", "merges.txt", "tokenizer.json"],
		    "timm/resnet18.a1_in1k": ["config.json", "model.safetensors"],
		}.items():
		    for name in names:
		        try_to_load_from_cache(model, name) or hf_hub_download(model, name)
	EOF
}
# fetch_numpy downloads numpy for each supported Python, to test the wheel there.
fetch_numpy() {
	local pin version folder
	pin=$(grep '^numpy==' "$packages")
	for version in 3.14 3.15; do
		folder=${venv%/*}/numpy/$version
		compgen -G "$folder/${pin/==/-}-*.whl" >/dev/null ||
			"$python" -m pip download -q --python-version "$version" --only-binary :all: -d "$folder" "$pin" ||
			echo "numpy for Python $version could not be fetched" >&2
	done
}

# Emulators of S3, Google Cloud Storage and Azure. The first download of each takes 3 or 4 minutes.
bin=${XDG_CACHE_HOME:-$HOME/.cache}/shardfeed/bin
# install_go PACKAGE VERSION builds a program into $bin, unless that version is already there.
install_go() {
	go version -m "$bin/${1##*/}" | grep -E "^\s+mod\s+\S+\s+$2\s" || GOBIN=$bin go install "$1@$2"
}
install_azurite() {
	local folder=${bin%/*}/azurite
	node --version
	mkdir -p "$bin" "$folder"
	# The file "installed" is written last. If it is missing, an earlier run was interrupted.
	if ! cmp -s .ci/azurite/package-lock.json "$folder/installed"; then
		rm -f "$bin/azurite-blob" "$folder/installed"
		cp .ci/azurite/package{,-lock}.json "$folder"
		(cd "$folder" && npm ci --ignore-scripts --no-audit --no-fund --no-update-notifier)
		cp .ci/azurite/package-lock.json "$folder/installed"
	fi
	ln -sf ../azurite/node_modules/.bin/azurite-blob "$bin"
}

# Debian does not package gcsfuse. Despite its version number, this conda-forge package contains gcsfuse 3.0.
install_gcsfuse() {
	local version=40.0.0
	local folder=${bin%/*}/gcsfuse-$version
	mkdir -p "$bin"
	# The link is made last. If it is missing, an earlier run was interrupted.
	if ! [ "$bin/gcsfuse" -ef "$folder/bin/gcsfuse" ]; then
		rm -rf "$folder"
		micromamba create -q -y -p "$folder" -c conda-forge "gcsfuse==$version"
		ln -sf "../gcsfuse-$version/bin/gcsfuse" "$bin"
	fi
}

# install_nvidia unpacks NVIDIA's compilers and headers, and prints their directory. They are kept outside the Python
# test environment, and the NCCL, cuBLAS and cuDNN libraries are omitted, so that no test finds a real library.
install_nvidia() {
	local folder=${bin%/*}/nvidia
	# The requirements file is copied last. If the copy is missing, an earlier run was interrupted.
	if ! cmp -s .ci/nvidia.txt "$folder/installed"; then
		rm -rf "$folder"
		[ -x "$python" ] || python=python3
		"$python" -m pip download -q --no-deps --only-binary :all: -d "$folder/wheels" -r .ci/nvidia.txt >&2
		"$python" - "$folder" "$folder"/wheels/*.whl <<-'EOF'
			import re, sys, zipfile
			for wheel in map(zipfile.ZipFile, sys.argv[2:]):
			    wheel.extractall(sys.argv[1], [name for name in wheel.namelist() if re.search("/include/|/ptxas$|/libnvrtc", name)])
		EOF
		rm -r "$folder/wheels"
		chmod +x "$folder/nvidia/cuda_nvcc/bin/ptxas"
		cp .ci/nvidia.txt "$folder/installed"
	fi
	echo "$folder/nvidia"
}

# install_cudnn unpacks the parts of the real cuDNN that check descriptors, and prints the path of libcudnn.so.9. Only a
# nightly step needs them, because the download has 500 MB.
install_cudnn() {
	local folder=${bin%/*}/cudnn version=9.30.0.48
	# This file is created last. If it is missing, an earlier run was interrupted.
	if ! [ -e "$folder/installed-$version" ]; then
		rm -rf "$folder"
		[ -x "$python" ] || python=python3
		"$python" -m pip download -q --no-deps --only-binary :all: -d "$folder/wheels" "nvidia-cudnn-cu13==$version" >&2
		"$python" - "$folder" "$folder"/wheels/*.whl <<-'EOF'
			import sys, zipfile
			names = [f"nvidia/cudnn/lib/libcudnn{part}.so.9" for part in ("", "_cnn", "_graph", "_ops")]
			zipfile.ZipFile(sys.argv[2]).extractall(sys.argv[1], names)
		EOF
		rm -r "$folder/wheels"
		touch "$folder/installed-$version"
	fi
	echo "$folder/nvidia/cudnn/lib/libcudnn.so.9"
}

# install_embeddings fetches the model and ONNX Runtime for the tests of examples/embeddings, and prints their directory.
install_embeddings() {
	local folder=${bin%/*}/embeddings
	local runtime=1.32.0 revision=751bff37182d3f1213fa05d7196b954e230abad9
	local installed=$folder/installed-$runtime-$revision
	# This file is created last. If it is missing, an earlier run was interrupted.
	if ! [ -e "$installed" ]; then
		rm -rf "$folder"
		"$python" -m pip install -q --no-deps --target "$folder" "onnxruntime==$runtime" >&2
		"$python" - "$revision" "$folder/minilm" <<-'EOF'
			import sys
			from huggingface_hub import hf_hub_download
			for name in "tokenizer.json", "onnx/model.onnx":
			    hf_hub_download("Xenova/all-MiniLM-L6-v2", name, revision=sys.argv[1], local_dir=sys.argv[2])
		EOF
		touch "$installed"
	fi
	echo "$folder"
}

case ${1:-} in
system) install_system_packages "${2:-}" ;;
python) [ -n "${SHARDFEED_PYTHON:-}" ] || install_python ;;
downloads)
	fetch_models
	fetch_numpy
	;;
versitygw) install_go github.com/versity/versitygw/cmd/versitygw v1.12.0 ;;
fake-gcs-server) install_go github.com/fsouza/fake-gcs-server v1.56.1 ;;
azurite) install_azurite ;;
gcsfuse) install_gcsfuse ;;
nvidia) install_nvidia ;;
cudnn) install_cudnn ;;
embeddings) install_embeddings ;;
*) echo "usage: .ci/install.sh system [all]|python|downloads|versitygw|fake-gcs-server|azurite|gcsfuse|nvidia|cudnn|embeddings" >&2 && exit 2 ;;
esac
