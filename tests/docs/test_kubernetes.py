"""The guide for Kubernetes, with its own commands and files, as far as they run without a kubelet."""

from __future__ import annotations

import copy
import json
import os
import re
import runpy
import secrets
import shlex
import shutil
import ssl
import subprocess
import sys
import tarfile
import tomllib
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest
import yaml
from support import DEADLINE, wait_until
from support.authority import Authority
from support.bystander import Bystander, real_etcd
from support.docker_daemon import docker, docker_daemon
from support.namespaces import inside, namespaces
from support.needs import need
from support.stateful_set import PODS, StatefulSet
from user_shell import SECONDS, shell

TOP = Path(__file__).resolve().parents[2]
EXAMPLE = TOP / "examples" / "kubernetes"
PAGE = (TOP / "docs" / "test" / "kubernetes.md").read_text(encoding="utf-8")
POD = list(yaml.safe_load_all((EXAMPLE / "job.yaml").read_text()))[-1]["spec"]["template"]["spec"]
GAUNTLET, REPORT = POD["containers"]
VARIABLES = {variable["name"]: variable["value"] for variable in GAUNTLET["env"]}
UPGRADE = runpy.run_path(str(EXAMPLE / "test_upgrade.py"))["UPGRADE"]


def blocks(kind: str) -> list[str]:
    return re.findall(rf"^```{kind}\n(.*?)^```$", PAGE, re.MULTILINE | re.DOTALL)


def command(words: str) -> str:
    """Returns the page's one command that matches a regular expression."""
    lines = "".join(blocks("sh")).replace("\\\n", "").splitlines()
    (found,) = (line for line in lines if re.search(words, line))
    return found


def test_the_image_is_built_from_all_of_the_package() -> None:
    project = tomllib.loads((TOP / "pyproject.toml").read_text())
    folders = project["tool"]["hatch"]["build"]["targets"]["wheel"]["only-include"]
    assert {f"!{folder}" for folder in folders} <= set((TOP / ".dockerignore").read_text().splitlines())


def test_the_page_quotes_the_files() -> None:
    assert blocks("python") == [(EXAMPLE / "test_upgrade.py").read_text()]
    assert (EXAMPLE / "delete-pods.toml").read_text().endswith(*blocks("toml"))


# The commands for the Job, on an imitated StatefulSet.


def stateful_set(folder: Path, first: str, loses_volume: str = "") -> StatefulSet:
    (image,) = re.findall(r"etcd=(\S+)", UPGRADE)
    return StatefulSet(folder, need(first), {image: need("etcd")}, loses_volume)


def start(pods: StatefulSet, line: str) -> subprocess.Popen[str]:
    line = line.replace("/files/", f"{shutil.copytree(EXAMPLE, pods.folder / secrets.token_hex(4))}/")
    line = line.replace(" /work/", f" {pods.folder}/")
    return pods.shell(f"exec {line}", ETCDCTL_ENDPOINTS=VARIABLES["ETCDCTL_ENDPOINTS"])


def finish(process: subprocess.Popen[str]) -> tuple[int, str]:
    output, _ = process.communicate(timeout=SECONDS)
    print(output)
    return process.returncode, output


def upgrade_in_a_test(pods: StatefulSet) -> tuple[int, str]:
    return finish(start(pods, command("^pytest ") + " --gauntlet-seed 1"))


def upgrade_beside_a_run(pods: StatefulSet) -> tuple[int, str]:
    run = start(pods, command("--duration 10m").replace("10m", "60s") + " --seed 1")
    histories = "gauntlet-runs/**/history.jsonl"
    wait_until(lambda: any(path.stat().st_size > 10_000 for path in pods.folder.glob(histories)), "the load")
    assert finish(pods.shell(f"set -e; {UPGRADE}"))[0] == 0
    assert run.poll() is None
    return finish(run)


@pytest.mark.nightly
@pytest.mark.parametrize("upgrade", [upgrade_in_a_test, upgrade_beside_a_run])
def test_a_rolling_upgrade_passes(upgrade, tmp_path: Path) -> None:
    def versions() -> list[str]:
        found = json.loads(start(pods, "gauntlet examine --json").communicate(timeout=SECONDS)[0])
        assert found["verdict"] == "valid"
        return [version[:3] for version in found["etcd_versions"]]

    with stateful_set(tmp_path, "etcd 3.6") as pods:
        assert versions() == ["3.6"]
        assert upgrade(pods)[0] == 0
        assert versions() == ["3.7"]
    assert [len(set(addresses)) for addresses in pods.addresses.values()] == [2, 2, 2]
    assert list(tmp_path.glob("gauntlet-runs/**/results.json"))


@pytest.mark.nightly
@pytest.mark.parametrize("upgrade", [upgrade_in_a_test, upgrade_beside_a_run])
def test_an_upgrade_that_loses_a_member_does_not_pass(upgrade, tmp_path: Path) -> None:
    with stateful_set(tmp_path, "etcd 3.6", loses_volume="etcd-0") as pods:
        code, output = upgrade(pods)
    assert code in (1, 2)
    assert re.search(r"^(UNKNOWN|INVALID)\b", output, re.MULTILINE)
    assert re.search(r"\b(m1|etcd-0)\b.* does not serve", output)
    assert "violation found" not in output  # which a known bug of the new release is not


@pytest.mark.nightly
def test_a_run_and_deleted_pods(tmp_path: Path) -> None:
    with stateful_set(tmp_path, "etcd") as pods:
        assert finish(start(pods, command("--faults none$") + " --seed 1"))[0] == 0
        assert finish(start(pods, command("--plan") + " --seed 1 --out deleted"))[0] == 0
    faults = map(json.loads, (tmp_path / "deleted" / "faults.jsonl").read_text().splitlines())
    assert [fault["evidence"]["took_effect"] for fault in faults] == [True, True]
    assert sum(map(len, pods.addresses.values())) == len(PODS) + 2


# The image, on a real engine.


def import_base(folder: Path, tag: str) -> None:
    """Makes an image of Debian with kubectl and this machine's Python, whose pip uses the same index."""
    packages = (
        "--include=python3-venv,ca-certificates"  # Debian's Python is too old, but brings the libraries
    )
    subprocess.run([need("debootstrap"), "--variant=minbase", packages, "bookworm", folder], check=True)
    python = Path(sys.executable).resolve()
    prefix = Path(sys.base_prefix).resolve()
    shutil.copytree(prefix, folder / prefix.relative_to("/"), symlinks=True, dirs_exist_ok=True)
    (folder / "usr/local/bin/python3").unlink(missing_ok=True)
    (folder / "usr/local/bin/python3").symlink_to(python)
    shutil.copy(need("kubectl"), folder / "bin" / "kubectl")
    settings = subprocess.check_output([sys.executable, "-m", "pip", "config", "list"], text=True)
    lines = ["[global]", *(f"index-url = {url}" for url in re.findall(r"\.index-url='(.*)'", settings)[-1:])]
    if authorities := ssl.get_default_verify_paths().cafile:
        shutil.copy(authorities, folder / "etc" / "authorities.pem")
        lines.append("cert = /etc/authorities.pem")
    (folder / "etc" / "pip.conf").write_text("\n".join(lines))
    with tarfile.open(archive := folder.with_suffix(".tar"), "w") as file:
        file.add(folder, ".")
    docker("import", "--change=ENV PATH=/usr/local/bin:/usr/bin:/bin", str(archive), tag)
    shutil.rmtree(folder)
    archive.unlink()


@contextmanager
def built_image(folder: Path) -> Iterator[str]:
    image = f"gauntlet-test-{secrets.token_hex(4)}"
    base = f"{image}-base"
    with docker_daemon():
        try:
            import_base(folder / "base", base)
            options = f"--network=host --build-arg BASE={base} --build-arg KUBECTL={base}"
            shell(command("^docker build").replace(GAUNTLET["image"], f"{image} {options}"), TOP)
            yield image
        finally:
            docker("image", "rm", "--force", image, base, check=False)


@pytest.mark.nightly
@pytest.mark.needs("root", "debootstrap", "kubectl")
def test_the_image_works_read_only_and_without_root(tmp_path: Path) -> None:
    volumes = {volume["name"]: tmp_path / volume["name"] for volume in POD["volumes"]}
    for folder in volumes.values():
        folder.mkdir()
        folder.chmod(0o777)
    (volumes["files"] / "test_upgrade.py").write_text(blocks("python")[0].replace(UPGRADE, "sleep 3"))

    def in_container(container: dict, line: str = "", without: tuple[str, ...] = ()) -> str:
        """Returns a command that runs a container of the Job, with these volumes left out."""
        user = "{runAsUser}:{runAsGroup}".format(**POD["securityContext"])
        words = ["docker", "run", "--rm", "--network=host", "--read-only", f"--user={user}", "--cap-drop=ALL"]
        words += [
            "--security-opt=no-new-privileges",
            *(f"--env={name}={variables[name]}" for name in variables),
        ]
        for mount in container["volumeMounts"]:
            if mount["name"] not in without:
                mode = "ro" if mount.get("readOnly") else "rw"
                words.append(f"--volume={volumes[mount['name']]}:{mount['mountPath']}:{mode}")
        program, *arguments = *container["command"], *([f"exec {line}"] if line else container["args"])
        return shlex.join([*words, f"--entrypoint={program}", image, *arguments])

    with built_image(tmp_path) as image, Bystander(real_etcd(), tmp_path / "etcd", nodes=3, tls=True) as etcd:
        variables = VARIABLES | {"ETCDCTL_ENDPOINTS": ",".join(f"https://{at}" for at in etcd.endpoints)}
        for name, file in {"ca.crt": "ca.pem", "tls.crt": "cert.pem", "tls.key": "key.pem"}.items():
            shutil.copyfile(tmp_path / "etcd" / "tls" / file, volumes["certificates"] / name)
        assert shell(f"docker run --rm --network=none --entrypoint=id {image} -u", tmp_path) == "65532\n"
        assert "Client Version" in shell(in_container(GAUNTLET, "kubectl version --client"), tmp_path)

        examined = shell(in_container(GAUNTLET, without=("work", "tmp")), tmp_path)
        assert "3 of 3 voters" in examined
        assert "\nVALID" in examined
        shell(in_container(GAUNTLET, command("--faults none$") + " --seed 1"), tmp_path)
        assert " 1 passed in " in shell(in_container(GAUNTLET, command("^pytest ")), tmp_path)

        copy_out, _, unpack = command(" tar -c ").partition(" -- ")[2].partition("|")
        shell(f"{in_container(REPORT, copy_out)} | {unpack}", tmp_path)
        assert list(tmp_path.glob("gauntlet-runs/*/report.html"))
        assert list(tmp_path.glob("gauntlet-runs/*test_the_upgrade*/**/results.json"))
        shell(in_container(REPORT, command("touch").partition(" -- ")[2]), tmp_path)
        shell(in_container(REPORT), tmp_path)  # which now ends


# The manifests, on a real API server.


@contextmanager
def api_server(folder: Path) -> Iterator[Path]:
    """Starts one with its etcd, in a namespace without a route. Yields a folder with a kubectl for it."""
    authority = Authority(folder / "pki")
    own = authority.issue("server", ["127.0.0.1"])
    (folder / "tokens.csv").write_text("token,administrator,1,system:masters\n")
    flags = {
        "etcd-servers": "http://127.0.0.1:2379",
        **dict.fromkeys(("tls-cert-file", "service-account-key-file"), own.cert),
        **dict.fromkeys(("tls-private-key-file", "service-account-signing-key-file"), own.key),
        **dict.fromkeys(("bind-address", "advertise-address"), "127.0.0.1"),
        "service-account-issuer": "https://127.0.0.1:6443",
        "endpoint-reconciler-type": "none",
        "token-auth-file": folder / "tokens.csv",
        "authorization-mode": "RBAC",
    }
    servers = (
        [need("etcd"), f"--data-dir={folder / 'data'}"],
        [need("kube-apiserver"), *(f"--{name}={value}" for name, value in flags.items())],
    )
    with ExitStack() as stack:
        (namespace,) = stack.enter_context(namespaces(1))
        log = stack.enter_context((folder / "log").open("w"))
        for words in servers:
            server = stack.enter_context(subprocess.Popen(inside(namespace, *words), stdout=log, stderr=log))
            stack.callback(server.kill)
        kubectl = inside(
            namespace,
            need("kubectl"),
            *(f"--kubeconfig={os.devnull}", f"--cache-dir={folder / 'cache'}", "--warnings-as-errors"),
            *(
                "--server=https://127.0.0.1:6443",
                f"--certificate-authority={authority.cert}",
                "--token=token",
            ),
        )
        (folder / "kubectl").write_text(f'#!/bin/sh\nexec {shlex.join(kubectl)} ${{AS:+--as=$AS}} "$@"\n')
        (folder / "kubectl").chmod(0o755)
        ready = [*kubectl, "get", "namespace", "default"]
        wait_until(lambda: subprocess.run(ready, capture_output=True, check=False).returncode == 0, "the API")
        yield folder


@pytest.mark.nightly
@pytest.mark.needs("root", "etcd", "kube-apiserver", "kubectl")
def test_an_api_server_admits_the_job_and_its_commands(tmp_path: Path) -> None:
    folder = shutil.copytree(EXAMPLE, tmp_path / "example")
    for name in ("ca.crt", "tls.crt", "tls.key"):
        (folder / name).write_text("PEM")

    def run(line: str, **variables: str) -> str:
        return shell(line, folder, programs, **variables)

    def create(kind: str, name: str, spec: dict, **labels: str) -> subprocess.CompletedProcess[str]:
        version = "v1" if kind == "Pod" else "apps/v1"
        manifest = {"apiVersion": version, "kind": kind, "metadata": {"name": name, "labels": labels}}
        words = [programs / "kubectl", "create", "--filename=-"]
        text = json.dumps(manifest | {"spec": spec})
        return subprocess.run(
            words, input=text, capture_output=True, text=True, timeout=DEADLINE, check=False
        )

    def set_status(resource: str, **status: object) -> None:
        patch = shlex.quote(json.dumps({"status": status}))
        run(f"kubectl patch {resource} --subresource=status --type=merge --patch={patch}")

    with api_server(tmp_path / "server") as programs:
        levels = (f"pod-security.kubernetes.io/{mode}=restricted" for mode in ("enforce", "warn"))
        run(f"kubectl label namespace default {' '.join(levels)}")
        lax = copy.deepcopy(POD) | {"securityContext": {}}
        for words in ("create secret", "create configmap", "apply .*job", "apply .*permissions"):
            run(command(words))

        # A Job only gets warnings. The level is enforced on its pod, which no controller creates here.
        assert 'violates PodSecurity "restricted' in create("Pod", "lax", lax).stderr
        assert create("Pod", "gauntlet-1", POD, **{"job-name": "gauntlet"}).returncode == 0
        ended = {"name": "gauntlet", "state": {"terminated": {"exitCode": 2}}}
        set_status("pod/gauntlet-1", containerStatuses=[ended, {"name": "report", "state": {"running": {}}}])
        assert run(command("jsonpath")) == "2"

        member = POD | {"restartPolicy": "Always", "containers": [REPORT | {"name": "etcd"}]}
        template = {"metadata": {"labels": {"app": "etcd"}}, "spec": member}
        stateful = {"selector": {"matchLabels": {"app": "etcd"}}, "template": template}
        assert create("StatefulSet", "etcd", stateful).returncode == 0
        assert create("Pod", "etcd-1", member).returncode == 0
        job = "system:serviceaccount:default:gauntlet"
        fault = tomllib.loads(*blocks("toml"))["phase"][0]["fault"][0]
        assert "deleted" in run(fault["do"].format(name="etcd-1"), AS=job)
        assert "Forbidden" in run(f"! {fault['do'].format(name='gauntlet-1')}", AS=job)
        set_image, wait_for_rollout = UPGRADE.strip().splitlines()
        run(set_image, AS=job)
        set_status("statefulset/etcd", observedGeneration=2, replicas=1, readyReplicas=1, updatedReplicas=1)
        assert "complete" in run(wait_for_rollout, AS=job)
        run(command("delete job"))
