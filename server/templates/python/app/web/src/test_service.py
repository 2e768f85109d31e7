import unittest

from service import create_app


def unreachable(name: str) -> str:
    raise ConnectionError("unreachable")


class ServiceTest(unittest.TestCase):
    def test_shows_the_greeting(self) -> None:
        client = create_app(lambda name: f"Hi, {name}!").test_client()
        self.assertEqual(client.get("/?name=Ada").text, "Hi, Ada!\n")

    def test_is_unavailable_without_the_greeter(self) -> None:
        client = create_app(unreachable).test_client()
        with self.assertLogs(level="ERROR"):
            self.assertEqual(client.get("/").status_code, 503)


if __name__ == "__main__":
    unittest.main()
