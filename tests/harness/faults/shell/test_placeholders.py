"""The placeholders of `--shell` and of a fault's commands."""

import pytest
from gauntlet.harness.faults.fault import Refused
from gauntlet.harness.faults.shell.placeholders import fill_command, fill_shell, passes_name_on, values_of

VALUES = values_of("m2", "[fd00::2]:2379", "etcd-1")


def test_the_values() -> None:
    assert VALUES == {"member": "m2", "name": "etcd-1", "host": "fd00::2", "port": "2379"}


@pytest.mark.parametrize("placeholder", VALUES)
@pytest.mark.parametrize(
    "line", ["kubectl delete pod @", "x pod/@ --on=@.db", "ssh -i @.pem 'a b' \"c's\" @", "x $(y @) {{.Id}}"]
)
def test_both_fill_in_the_same(placeholder: str, line: str) -> None:
    written, meant = line.replace("@", f"{{{placeholder}}}"), line.replace("@", VALUES[placeholder])
    assert fill_shell(written, VALUES) == fill_command(written, VALUES) == meant
    assert not passes_name_on(written)


@pytest.mark.parametrize(
    "line",
    [
        "for name in a b; do stop ${name}; done",
        "kubectl get x -o jsonpath='{name}'",
        "python -c \"name = 1; print(f'{name}')\"",
        'echo "a \\" {name}"',
        "ls | xargs -I{name} stop {name}",
        "ls | xargs -n 1 -I '{name}' stop {name}",
        "ansible all -a {{name}}",
        "rpm -q --qf %{name} etcd",
        "echo \\{name}",
        "python <<END\nprint({name})\nEND",
    ],
)
def test_a_commands_own_braces_stay(line: str) -> None:
    assert fill_command(f"{line} '{{host}}'", VALUES) == f"{line} 'fd00::2'"
    assert passes_name_on(line) == ("${name}" not in line)


@pytest.mark.parametrize("fill", [fill_shell, fill_command])
@pytest.mark.parametrize("name", ["", "a b", "a;b", "$(a)", "--all", "a\nb"])
def test_an_unsafe_name_is_refused_only_where_it_is_used(fill, name: str) -> None:
    values = VALUES | {"name": name}
    assert fill("stop {member}", values) == "stop m2"
    with pytest.raises(Refused, match="not safe"):
        fill("stop {name}", values)
