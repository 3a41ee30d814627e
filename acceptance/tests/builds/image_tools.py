"""Checks that skopeo, crane, buildah and trivy read the images that Gantry saves, pushes and exports.

Run in an empty directory, with the name of a group as the argument. Each layer adds one Python package, so
that an SBOM shows which layers trivy has read.
"""

import gzip
import hashlib
import io
import json
import os
import shutil
import subprocess
import sys
import tarfile
from pathlib import Path

REGISTRY, GANTRY, HERE = os.environ["REGISTRY"], os.environ["GANTRY"], Path.cwd()
OCI = "application/vnd.oci.image."
SKOPEO = "skopeo --insecure-policy copy --src-tls-verify=false --dest-tls-verify=false"
CRANE = "crane --insecure"
BUILDAH = f"buildah --root {HERE}/out/root --runroot {HERE}/out/run --storage-driver vfs"
POLICY = "--signature-policy policy.json"
failures = []


def run(line):
    done = subprocess.run(line.split(), capture_output=True, text=True, timeout=120)
    if done.returncode != 0:
        failures.append(line)
        print(f"FAILED: {line}\n{done.stdout[-500:]}{done.stderr[-1500:]}", flush=True)
    return done.stdout.strip()


def metadata(package):
    text = f"Metadata-Version: 2.1\nName: {package}\nVersion: 1.0\n"
    return f"{package}-1.0.dist-info/METADATA", text.encode()


def tar(files):
    out = io.BytesIO()
    with tarfile.open(fileobj=out, mode="w") as archive:
        for name, content in files:
            entry = tarfile.TarInfo(name)
            entry.size = len(content)
            archive.addfile(entry, io.BytesIO(content))
    return out.getvalue()


def zstd(content):
    return subprocess.check_output(["zstd"], input=content)


def layout(name, compress=bytes, media_type=OCI + "layer.v1.tar"):
    """Writes an OCI archive of a one-layer image without a history, and returns its path."""
    files = {"oci-layout": b'{"imageLayoutVersion":"1.0.0"}'}

    def blob(kind, content):
        content = content if isinstance(content, bytes) else json.dumps(content).encode()
        digest = hashlib.sha256(content).hexdigest()
        files[f"blobs/sha256/{digest}"] = content
        return {"mediaType": kind, "digest": f"sha256:{digest}", "size": len(content)}

    layer = tar([metadata(name)])
    rootfs = {"type": "layers", "diff_ids": ["sha256:" + hashlib.sha256(layer).hexdigest()]}
    config = {"os": "linux", "architecture": run("docker version -f {{.Server.Arch}}"), "rootfs": rootfs}
    manifest = {
        "schemaVersion": 2,
        "mediaType": OCI + "manifest.v1+json",
        "config": blob(OCI + "config.v1+json", config),
        "layers": [blob(media_type, compress(layer))],
    }
    entry = blob(manifest["mediaType"], manifest)
    entry["annotations"] = {"io.containerd.image.name": f"docker.io/library/{name}:latest"}
    files["index.json"] = json.dumps({"schemaVersion": 2, "manifests": [entry]}).encode()
    Path(f"{name}.tar").write_bytes(tar(files.items()))
    return f"{name}.tar"


def context(base, package):
    path, content = metadata(package)
    file = Path("contexts", package, "files", path)
    file.parent.mkdir(parents=True)
    file.write_bytes(content)
    Path("contexts", package, "Dockerfile").write_text(f"FROM {base}\nCOPY files /\nENV A=b\n")
    return f"contexts/{package}"


def clean():
    """Removes the tools' storage, so that they cannot skip layers that they have seen."""
    shutil.rmtree("out", ignore_errors=True)
    os.mkdir("out")


def check_trivy(source, packages):
    sbom = run(f"trivy image --cache-dir out/trivy --cache-backend memory --insecure --offline-scan "
               f"--skip-version-check --disable-telemetry --format cyclonedx {source}")
    if sbom:
        found = {component["name"] for component in json.loads(sbom)["components"]}
        assert found == set(packages), (source, found)


def check_buildah(source, packages):
    clean()
    if container := run(f"{BUILDAH} from -q {POLICY} --tls-verify=false {source}"):
        for path, content in map(metadata, packages):
            assert Path(run(f"{BUILDAH} mount {container}"), path).read_bytes() == content
        run(f"{BUILDAH} commit {POLICY} {container}")


def check_archive(path, packages):
    check_buildah(f"docker-archive:{path}", packages)
    check_buildah(f"oci-archive:{path}", packages)
    run(f"{SKOPEO} docker-archive:{path} oci:out/oci")
    run(f"{SKOPEO} oci-archive:{path} docker-archive:out/docker.tar")
    run(f"{CRANE} push {path} {REGISTRY}/{path}")
    run(f"{CRANE} validate --remote {REGISTRY}/{path}")
    check_trivy(f"--input {path}", packages)


def check_registry(name, packages):
    check_buildah(f"docker://{name}", packages)
    run(f"{SKOPEO} docker://{name} docker-archive:out/docker.tar")
    run(f"{SKOPEO} --format v2s2 docker://{name} dir:out/schema2")
    run(f"{CRANE} validate --remote {name}")
    check_trivy(f"--image-src remote {name}", packages)


def check_saved(name, packages):
    run(f"docker save -o saved-{name}.tar {name}")
    check_archive(f"saved-{name}.tar", packages)


def push(name):
    run(f"docker tag {name} {REGISTRY}/{name}")
    run(f"docker push {REGISTRY}/{name}")
    return f"{REGISTRY}/{name}"


def check(name, packages):
    check_saved(name, packages)
    check_registry(push(name), packages)
    # This saves the image again, now with the blobs of the push.
    check_trivy(f"--image-src docker {name}", packages)


def check_derived(base):
    built, committed = f"{base}-built", f"{base}-committed"
    run(f"docker build -t {built} {context(base, built)}")
    container = run(f"docker create {base} none")
    run(f"docker cp {context(base, committed)}/files/. {container}:/")
    run(f"docker commit {container} {committed}")
    for name in built, committed:
        check(name, [base, name])


def pull(name, flags):
    origin = f"{REGISTRY}/origin/{name}"
    run(f"{SKOPEO} {flags} oci-archive:{layout(name)} docker://{origin}")
    run(f"docker pull {origin}")
    run(f"docker tag {origin} {name}")
    return origin


def pulled():
    for name, flags in ("schema2", "-f v2s2"), ("oci", "-f oci"), ("zstd", "--dest-compress-format zstd"):
        origin = pull(name, flags)
        check_derived(name)
        check_saved(name, [name])
        assert run(f"{CRANE} digest {push(name)}") == run(f"{CRANE} digest {origin}"), name


def local():
    run(f"docker load -i {layout('plain')}")
    run(f"docker load -i {layout('mislabeled', gzip.compress)}")
    run(f"{SKOPEO} oci-archive:{layout('legacy')} docker-archive:docker.tar:legacy:latest")
    run("docker load -i docker.tar")
    for name, compress in ("tar", bytes), ("tzst", zstd):
        Path(name).write_bytes(compress(tar([metadata(name)])))
        run(f"docker import {name} {name}")
    for name in "plain", "mislabeled", "legacy", "tar", "tzst":
        check_derived(name)
        check(name, [name])


def exported():
    pull("base", "-f v2s2")
    for name, client in ("buildx", "docker"), ("gantry", GANTRY):
        build, packages = f"{client} build {context('base', name)}", ["base", name]
        for kind in "oci", "docker":
            run(f"{build} -t {name} -o type={kind},dest={name}-{kind}.tar")
            check_archive(f"{name}-{kind}.tar", packages)
        run(f"{build} --sbom=true -o type=oci,tar=false,dest={name}")
        check_buildah(f"oci:{name}", packages)
        check_trivy(f"--input {name}", packages)
        run(f"{SKOPEO} oci:{name} docker-archive:out/docker.tar")
        run(f"{build} --sbom=true --push -t {REGISTRY}/{name}")
        check_registry(f"{REGISTRY}/{name}", packages)
    run(f"docker build -t multi --platform linux/arm64,linux/amd64 {context('scratch', 'multi')}")
    check("multi", ["multi"])


# buildah requires netavark to exist even if it starts no container, and conda-forge's package lacks it.
os.symlink(shutil.which("false"), "netavark")
Path("containers.conf").write_text(
    f'[engine]\nhelper_binaries_dir = ["{HERE}"]\n[network]\nnetwork_config_dir = "{HERE}/networks"\n'
)
os.environ["CONTAINERS_CONF"] = f"{HERE}/containers.conf"
Path("policy.json").write_text('{"default": [{"type": "insecureAcceptAnything"}]}')
{"pulled": pulled, "local": local, "exported": exported}[sys.argv[1]]()
sys.exit(f"{len(failures)} commands failed" if failures else 0)
