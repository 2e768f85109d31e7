import unittest

from service import create_app


class ServiceTest(unittest.TestCase):
    def test_marks_words_and_escapes_html(self):
        response = create_app().test_client().post("/render", json={"text": "Buy *tea* <b>"})
        self.assertEqual(response.json, {"html": "<p>Buy <em>tea</em> &lt;b&gt;</p>", "words": 3})
