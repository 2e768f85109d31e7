import unittest

import tokens


class TokensTest(unittest.TestCase):
    def test_token_names_its_user_until_it_expires(self):
        token = tokens.create("key", "zoë.m", 100)
        self.assertEqual(tokens.user_of("key", token, 101), "zoë.m")
        self.assertIsNone(tokens.user_of("key", token, 100 + tokens.LIFETIME_S))

    def test_other_tokens_are_refused(self):
        token = tokens.create("key", "ada", 100)
        for other in ["", ".", "ä", f"9{token}", tokens.create("other key", "ada", 100)]:
            self.assertIsNone(tokens.user_of("key", other, 101), other)
