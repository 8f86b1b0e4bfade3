"""Turns properties into the flags of nodes, and into the settings with which commands log in."""

from collections.abc import Mapping

Properties = Mapping[str, str | int | float | bool]


def flags(flag: str, properties: Properties | None) -> list[str]:
    return [f"{flag}={name}={_text(value)}" for name, value in (properties or {}).items()]


def command_config(broker: Properties, client: Properties | None) -> str:
    """The file for `--command-config`. By default, commands log in as the brokers do."""
    lines = []
    for name, value in (_login_of_brokers(broker) if client is None else client).items():
        escaped = _text(value).replace("\\", "\\\\").replace("\n", "\\n").replace("\r", "\\r")
        lines.append(f"{name}={escaped}\n")
    return "".join(lines)


def _login_of_brokers(broker: Properties) -> Properties:
    # The clients' listener has the name PLAINTEXT, whatever its protocol is.
    protocols = str(broker.get("listener.security.protocol.map", "")).upper().replace(" ", "")
    if "PLAINTEXT:SASL_PLAINTEXT" not in protocols.split(","):
        return {}
    mechanism = str(broker.get("sasl.mechanism.inter.broker.protocol", "PLAIN"))
    jaas = f"listener.name.plaintext.{mechanism.lower()}.sasl.jaas.config"
    return {
        "security.protocol": "SASL_PLAINTEXT",
        "sasl.mechanism": mechanism,
        "sasl.jaas.config": broker.get(jaas, ""),
    }


def _text(value: object) -> str:
    return str(value).lower() if isinstance(value, bool) else str(value)
