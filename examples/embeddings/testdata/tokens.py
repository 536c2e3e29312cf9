"""Write a tiny BERT tokenizer to tokenizer.json, and difficult texts with their token IDs to tokens.jsonl.

Run this script in its directory, with tokenizers 0.23.3.
"""

import json

from tokenizers import BertWordPieceTokenizer
from tokenizers.normalizers import BertNormalizer

TEXTS = [
    "The loader reads the next batch, while the model isn't done: 3 + 4 = $7.",
    "À Noël, l’élève a goûté une crème brûlée — déjà froide… Cafe\u0301!",
    "Größere Straßen in İstanbul, Łódź và Hà Nội. ΟΔΟΣ προς τη θάλασσα. Ещё чай?",
    "今天下午我们在北京大学学习中文。GPU很快，\uf967是吗？\U00020bb7",
    "きのうはデータをダウンロードしてからコンピューターでずっとプログラムをつくっていました。",
    "오늘은 날씨가 좋습니다. 한국전자통신연구원장님께서는말씀하셨습니다",
    "می\u200cخواهم کتاب بخوانم \u200fשָׁלוֹם नमस्ते दुनिया วันนี้อากาศดี",
    "good \U0001f600 work\U0001f44d \U0001f469\u200d\U0001f4bb \u2764\ufe0f",
    "\ufeffsoft\u00adhyphen zero\u200bwidth pri\ue000vate nu\x00ll be\x07ll fo\x0crm ne\x85xt lo\ufffdst",
    "tab\tline\r\nbreak\u2028and\u2029no\u00a0break\u3000wide",
    "a [SEP] b[MASK]c [PAD] [sep] [SE\u200bP] ##d",
    " \n ",
    "a" * 100 + "," + "a" * 101 + ".b " + "a" * 500,
    "я" * 100 + " " + "я" * 101,
    "the " * 254,
    "the " * 253 + "truncated in a word",
    "中文" * 200,
]

normalized = BertNormalizer().normalize_str("".join(TEXTS))
characters = sorted(character for character in set(normalized) if " " < character < "\uffff")
pieces = ["[PAD]", "[UNK]", "[CLS]", "[SEP]", "[MASK]", "the", "load", "##er"]
pieces += characters + ["##" + character for character in characters]
tokenizer = BertWordPieceTokenizer({piece: i for i, piece in enumerate(pieces)})

# The real model's file has these settings too, and the example must ignore them.
tokenizer.enable_padding(length=128)
tokenizer.enable_truncation(128)
tokenizer.save("tokenizer.json", pretty=False)

tokenizer.no_padding()
tokenizer.enable_truncation(256)
with open("tokens.jsonl", "w") as file:
    for text in TEXTS:
        print(json.dumps({"text": text, "ids": tokenizer.encode(text).ids}), file=file)
