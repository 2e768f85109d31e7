"""Tests the public functions of the demo shop with grpcio, schemathesis and a client generated from OpenAPI.

`cargo xtask interop` starts this program with the binary and a folder. Each successful check prints a line; the first
failed one ends the program.
"""

import contextlib
import importlib
import json
import os
import subprocess
import sys
import urllib.request
from pathlib import Path

import grpc
from grpc_health.v1 import health_pb2, health_pb2_grpc
from grpc_status import rpc_status

WATCHDOG_S = 60
TOOLS = Path(sys.executable).parent


@contextlib.contextmanager
def shop(binary):
    """Run the shop, and return the URL of its API and the address of its ingress."""
    arguments = [binary, "demo", "--no-open", "--ui", "127.0.0.1:0", "--ingress", "127.0.0.1:0"]
    process = subprocess.Popen(arguments, stdout=subprocess.PIPE, text=True)
    try:
        api = next(line.split()[-1] for line in process.stdout if line.startswith("Cleave "))
        with urllib.request.urlopen(f"{api}/api/v1/status") as status:
            ingress = json.load(status)["ingress"]
        yield api, ingress
    finally:
        process.terminate()
        process.wait(timeout=WATCHDOG_S)


def run(*arguments):
    subprocess.run(arguments, check=True, env={**os.environ, "PATH": f"{TOOLS}:{os.environ['PATH']}"})


def check_grpcio(binary, api, ingress):
    run(binary, "proto", "--server", api)
    run("python", "-m", "grpc_tools.protoc", "-I.", "--python_out=.", "--grpc_python_out=.", "shop_catalog_v0_1.proto")
    messages = importlib.import_module("shop_catalog_v0_1_pb2")
    with grpc.insecure_channel(ingress, compression=grpc.Compression.Gzip) as channel:
        catalog = importlib.import_module("shop_catalog_v0_1_pb2_grpc").CatalogStub(channel)
        products = catalog.ListProducts(messages.ListProductsRequest(), timeout=WATCHDOG_S).value
        assert catalog.GetProduct(messages.GetProductRequest(id=products[0].id)).value == products[0]
        try:
            catalog.GetProduct(messages.GetProductRequest(id="茶" * 100))
            raise AssertionError("the product was found")
        except grpc.RpcError as error:
            assert error.code() == grpc.StatusCode.NOT_FOUND, error
            fault = messages.GetProductError()
            assert rpc_status.from_call(error).details[0].Unpack(fault)
            assert fault.value.not_found == "茶" * 100, fault
        request = health_pb2.HealthCheckRequest(service="shop.catalog.v0_1.Catalog")
        statuses = health_pb2_grpc.HealthStub(channel).Watch(request, timeout=WATCHDOG_S)
        assert next(statuses).status == health_pb2.HealthCheckResponse.SERVING
        for action, expected in [("stop", "NOT_SERVING"), ("start", "SERVING")]:
            run(binary, "handler", action, "catalog", "--server", api)
            assert next(statuses).status == getattr(health_pb2.HealthCheckResponse, expected)
        statuses.cancel()
    print("grpcio: calls with gzip, the details of an error, and changes of health")


def check_generated_client(ingress):
    Path("client.json").write_text(json.dumps({"package_name_override": "shop_client"}))
    document = f"http://{ingress}/~ingress/openapi.json"
    options = ["--meta=none", "--config=client.json", "--fail-on-warning"]
    run("openapi-python-client", "generate", "--url", document, *options)
    client = importlib.import_module("shop_client").Client(f"http://{ingress}")
    models = importlib.import_module("shop_client.models")
    convert = importlib.import_module("shop_client.api.shopcurrencycurrency.shop_currency_currency_convert")
    amount = models.Money(currency="EUR", units="3", nanos=0)
    assert convert.sync(client=client, body=models.ShopCurrencyCurrencyConvertBody(amount=amount, to="EUR")) == amount
    refused = convert.sync(client=client, body=models.ShopCurrencyCurrencyConvertBody(amount=amount, to="XXX"))
    assert (refused.code, refused.error.unknown_currency) == ("unknown-currency", "XXX"), refused
    print("openapi-python-client: a result and a typed error")


def main(binary, folder):
    os.makedirs(f"{folder}/clients")
    os.chdir(f"{folder}/clients")
    sys.path.insert(0, os.getcwd())
    with shop(binary) as (api, ingress):
        check_generated_client(ingress)
        run("schemathesis", "run", f"http://{ingress}/~ingress/openapi.json", "--checks", "all")
        check_grpcio(binary, api, ingress)


if __name__ == "__main__":
    main(*sys.argv[1:])
