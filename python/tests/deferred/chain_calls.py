"""Templates for the calls in the random programs that chains.py generates.

Each template is Python source whose last line is an expression that produces the result. {x} is the input image or
tensor. The Arguments class fills in all names in braces.
"""

from chain_files import ODD_SIZES, SIZES

FILE_SOURCES = [
    *6 * ["Image.open(path({file}))"],
    *4 * ["Image.open(path({file})).convert('RGB')"],
    "Image.open(str(path({file})), formats=['JPEG', 'PNG'])",
    "Image.open(io.BytesIO(path({file}).read_bytes()))",
    "buffer = io.BytesIO(path({file}).read_bytes())\nImage.open(buffer)",
    "scratch = duplicate({file})\nImage.open(scratch)",
    "file = open(path({file}), 'rb')\nImage.open(file)",
    "with open(path({file}), 'rb') as file:\n    image = Image.open(file).convert('RGB')\nimage",
    "with Image.open(path({file})) as image:\n    image.load()\nimage",
    "image = Image.open(path({file}))\nimage.load()\nImageOps.exif_transpose(image)",
    "torchvision.datasets.folder.pil_loader(path({file}))",
    *2 * ["torchvision.io.read_image(str(path({file})), torchvision.io.ImageReadMode.{read_mode})"],
    "torchvision.io.decode_image(path({file}), mode='{read_mode}', apply_exif_orientation={flag})",
    "data = torchvision.io.read_file(str(path({file})))\n"
    "tensor = torchvision.io.decode_{decoder}(data)\ndata.zero_()\ntensor",
]

MEMORY_SOURCES = [
    "array = np.array(picture({seed}, {source_size}, {plain_mode}))\nImage.fromarray(array)",
    "array = np.array(picture({seed}, {source_size}, {plain_mode}))\nImage.fromarray(array[::-1, ::2])",
    "array = np.array(picture({seed}, {source_size}, 'L'))\n"
    "Image.frombuffer('L', array.shape[::-1], array, 'raw', 'L', 0, 1)",
    "array = np.array(picture({seed}, {source_size}, {plain_mode}))\nF.to_pil_image(array)",
    "picture({seed}, {source_size}, {any_mode})",
    "Image.new({plain_mode}, {source_size}, {byte})",
]

# Calls that modify the array, buffer or file behind an image. They raise NameError if that variable is undefined.
SOURCE_CHANGES = {
    "array": ["array[...] = 255 - array\nNone"],
    "buffer": ["buffer.close()", "buffer.seek(700)\nbuffer.write(bytes(900))", "buffer.truncate(100)", "buffer.closed"],
    "file": ["file.close()", "file.closed"],
    "scratch": ["scratch.unlink()", "overwrite(scratch)"],
}

# Pillow calls that do not need pixel data immediately, and so can be deferred.
PILLOW = [
    *2
    * [
        "{x}.convert({plain_mode})",
        "{x}.crop({box})",
        "{x}.resize({size}, {filter})",
        "{x}.transpose({transposition})",
    ],
    "{x}.copy()",
    "{x}.load()",
    "{x}.crop({wide_box})",
    "{x}.crop({float_box})",
    "{x}.crop()",
    "{x}.resize({size})",
    "{x}.resize({x}.size, {filter})",
    "{x}.resize({size}, {filter}, {box})",
    "{x}.resize({size}, resample={filter}, box={float_box})",
    "{x}.resize({size}, {filter}, reducing_gap={gap})",
    "{x}.resize({size}, {filter}, {float_box}, {gap})",
    "{x}.rotate({angle})",
    "{x}.rotate({angle}, {affine_filter}, expand={flag}, fillcolor={color})",
    "{x}.rotate({angle}, {affine_filter}, center=({offset}, {offset}), translate=({offset}, {offset}))",
    "{x}.transform({x}.size, Image.AFFINE, {matrix}, {affine_filter}, fillcolor={color})",
    "{x}.transform({size}, Image.AFFINE, {matrix}, resample={affine_filter})",
    "{x}.transform({size}, Image.EXTENT, {wide_box}, {affine_filter})",
    "{x}.point({table})",
    "{x}.point(lambda value: value * {factor} + {offset})",
    "{x}.point(lambda value: 255 * (value > random.randrange(256)))",
    "ImageEnhance.Brightness({x}).enhance({factor})",
    "ImageEnhance.Color({x}).enhance({factor})",
    "ImageEnhance.Contrast({x}).enhance({factor})",
    "ImageEnhance.Sharpness({x}).enhance({factor})",
    "enhancer = ImageEnhance.{enhancer}({x})\n[enhancer.enhance({factor}), enhancer.enhance({factor})]",
    "ImageOps.{operation}({x})",
    "ImageOps.{operation}({x})",
    "ImageOps.autocontrast({x}, {small})",
    "ImageOps.posterize({x}, {bits})",
    "ImageOps.solarize({x}, {byte})",
    "ImageOps.expand({x}, {border}, {color})",
    "ImageOps.crop({x}, {border})",
    "ImageOps.fit({x}, {size}, {filter})",
    "ImageOps.pad({x}, {size}, {filter}, {color})",
    "ImageOps.contain({x}, {size})",
    *2 * ["{x}.filter(ImageFilter.GaussianBlur({radius}))"],
    "argument = list({box})\nimage = {x}.crop(argument)\nargument[2] += 5\nimage",
    "argument = list({size})\nimage = {x}.resize(argument)\nargument[0] += 5\nimage",
    "argument = list({matrix})\nimage = {x}.transform({size}, Image.AFFINE, argument)\nargument[2] += 5\nimage",
    "argument = {table}\nimage = {x}.point(argument)\nargument.reverse()\nimage",
    "argument = ImageFilter.GaussianBlur({radius})\nimage = {x}.filter(argument)\nargument.radius = 9\nimage",
    "{x}.info['note'] = {byte}\n{x}",
]

TORCHVISION = [
    "{F}.resize({x}, {side}, {interpolation}, antialias=True)",
    "{F}.resized_crop({x}, {offset}, {offset}, {side}, {side}, {size}, {interpolation}, antialias=True)",
    "{F}.crop({x}, {offset}, {offset}, {side}, {side})",
    "{F}.center_crop({x}, {size})",
    "{F}.five_crop({x}, {small} + 1)",
    "{F}.hflip({x})",
    "{F}.vflip({x})",
    "{F}.pad({x}, {border}, {byte})",
    "{F}.pad({x}, {border}, padding_mode={padding})",
    "{F}.rotate({x}, {angle}, expand={flag}, fill={byte})",
    "{F}.affine({x}, {angle}, [{offset}, {offset}], 0.5 + {fraction}, [{offset}, 0.0], {interpolation})",
    "{F}.adjust_{adjustment}({x}, {factor})",
    "{F}.adjust_hue({x}, {fraction} - 0.5)",
    "{F}.rgb_to_grayscale({x}, 3)",
    "{T}.RandomResizedCrop({side}, interpolation={interpolation}, antialias=True)({x})",
    "{T}.Resize({size}, antialias=True)({x})",
    "{T}.RandomCrop({side}, {small}, pad_if_needed=True)({x})",
    "{T}.RandomHorizontalFlip()({x})",
    "{T}.ColorJitter(0.4, 0.4, 0.4, 0.1)({x})",
    "{T}.RandomGrayscale(0.7)({x})",
    "{T}.RandomAffine(20, (0.1, 0.1), (0.8, 1.2), 10)({x})",
    "{T}.{policy}()({x})",
]

TO_TENSOR = [
    *3 * ["F.to_tensor({x})"],
    "{F}.pil_to_tensor({x})",
    "{T}.ToTensor()({x})",
    "{T}.PILToTensor()({x})",
    *3 * ["v2.ToImage()({x})"],
    "tv_tensors.Image({x})",
    "v2.Compose([v2.ToImage(), v2.ToDtype(torch.float32, scale=True), v2.Normalize({means}, {deviations})])({x})",
    "T.Compose([T.ToTensor(), T.Normalize({means}, {deviations})])({x})",
]

# Elementwise tensor operations, which can be deferred.
ARITHMETIC = [
    "{x}.to({dtype})",
    "{x}.float()",
    "{x}.long()",
    "{x}.contiguous()",
    "{x}.clone()",
    "{F}.convert_image_dtype({x}, {dtype})",
    "v2.ToDtype({dtype}, scale={flag})({x})",
    "v2.ToPureTensor()({x})",
    *2 * ["{F}.normalize({x}, {means}, {deviations}, inplace={flag})", "{x} {operator} {operand}"],
    "{T}.Normalize({means}, {deviations}, {flag})({x})",
    "{operand} {operator} {x}",
    "{x} {operator}= {operand}\n{x}",
    "{x}.{method}({operand})",
    "{x}.{method}_({operand})",
    "torch.{method}({x}, {operand})",
    "{x}.add({operand}, alpha={small})",
    "{x}.div({operand}, rounding_mode='floor')",
    "{x}.clamp({fraction}, {byte})",
    "-{x}",
    "argument = {per_channel}\ntensor = {x} * argument\nargument.zero_()\ntensor",
    "argument = {means}\ntensor = {F}.normalize({x}, argument, {deviations})\nargument[0] = 9\ntensor",
    "torch.stack([{x}, {x} {operator} {operand}])",
    "torch.stack([{x}, {other}], {axis})",
]

# Tensor operations that only rearrange values, or resize uint8 images.
MOVING = [
    "{x}[0]",
    "{x}[None]",
    "{x}[..., {small}:, :{side}:2]",
    "{x}.permute(1, 2, 0)",
    "{x}.transpose(-1, -2).contiguous()",
    "{x}.unsqueeze(0)",
    "{x}.view(-1)",
    "{x}.reshape({x}.shape[0], -1)",
    "{x}.expand(3, -1, -1)",
    "{x}.repeat(3, 1, 1)",
    "{x}.flip({axis})",
    "torch.cat([{x}, {x}], {axis})",
    "torch.cat([{x}, torch.ones_like({x}), {other}])",
    "torch.nn.functional.pad({x}, ({small}, {small}, {offset}, {small}), value={byte})",
    "{F}.hflip({x})",
    "{F}.vflip({x})",
    "{F}.pad({x}, {border}, {byte})",
    "{F}.center_crop({x}, {size})",
    "{F}.crop({x}, {offset}, {offset}, {side}, {side})",
    "{F}.resize({x}, {size}, antialias=True)",
    *4 * ["v2.functional.resize({x}, {size}, {interpolation}, antialias=True)"],
    *2 * ["v2.RandomResizedCrop({side}, antialias={flag})({x})"],
]

# Calls whose behavior depends on the tensor's class.
BY_TYPE = [
    "v2.Pad({small}, fill={fills})({x})",
    "v2.Pad({small}, fill={fills})({x}, tv_tensors.Mask(torch.ones({x}.shape[-2:], dtype=torch.uint8)))",
    "v2.RandomZoomOut({fills}, (1.0, 1.5), p=1)({x})",
    "v2.RandomRotation(30, fill={fills})({x})",
    "v2.RandomAffine(20, fill={fills})({x})",
    "v2.RandomPerspective(p=1, fill={fills})({x})",
    "v2.RandomCrop({side}, pad_if_needed=True, fill={fills})({x})",
    "v2.RandAugment(magnitude=20, fill={fills})({x})",
    *2 * ["v2.ToDtype({dtypes}, scale={flag})({x})"],
    "v2.functional.five_crop({x}, 9)",
    "v2.functional.adjust_gamma({x}, {factor})",
    "tv_tensors.wrap(torch.ones(3, 4, 4), like=tv_tensors.Image({x}))",
    "tv_tensors.wrap({x} * 2, like=tv_tensors.Image({other}))",
    "torch.ones(3, 4, 4).as_subclass(type({x}))",
    "collate_by_type([{x}, {x}.clone()])",
    "collate_by_type([({x}, 1), ({other}, 2)])[0]",
    "kind_of({x})",
    "(type({x}) == type({other}), type({x}) != torch.Tensor, {x}.__class__ is torch.Tensor, repr(type({x})))",
    "(isinstance(torch.ones(1), type({x})), isinstance({other}, type({x})), repickle([torch.Tensor]) == [type({x})])",
    "torch.nn.Parameter({x}, requires_grad=False)",
    "torch.ones({x}.shape) ** {x}",
    "torch.broadcast_tensors(tv_tensors.Image(torch.ones(1, 1, 1)), {x})",
]

# Calls that finish processing an image in a thread pool.
IN_POOL = [
    "in_pool(F.to_tensor, [{x}.crop({box}), {x}.resize({size}), {x}.resize({size}).transpose(0)])",
    "image = {x}.copy()\nin_pool(lambda side: image.resize((side, side)), [{side}, {side}])",
    "image = {x}.resize({size})\n"
    "in_pool(lambda tensor: tensor.mul_(2), [F.to_tensor(image), F.to_tensor(image.transpose(1))])",
    "in_pool(np.array, [{x}.rotate({angle}), {other}.copy()])",
]

UNKNOWN_ON_IMAGES = [
    "np.asarray({x})",
    "Image.fromarray(np.array({x})[1:, 2:])",
    "torch.as_tensor(np.array({x}))",
    "{x}.tobytes()",
    "{x}.tobytes('raw', 'BGR')",
    "{x}.getpixel(({small}, {small}))",
    "{x}.putpixel((0, 0), {color})",
    "{x}.load()[{small}, {small}]",
    "access = {x}.load()\nimage = {x}.transpose(0)\naccess[0, 0] = access[{x}.width // 2, {x}.height // 2]\nimage",
    "ImageDraw.Draw({x}).ellipse({box}, fill={color})",
    "draw = ImageDraw.Draw({x})\nimage = {x}.copy()\ndraw.rectangle({box}, fill={color})\nimage",
    "{x}.paste({other}, ({offset}, {offset}))",
    "{other}.paste({x}, ({offset}, {offset}))",
    "{x}.paste({color}, {box})",
    "{x}.paste({color}, mask={x}.convert('L'))",
    "image = Image.new('RGB', {size})\nimage.paste({x}, ({offset}, {offset}))\nimage",
    "{x}.putalpha({byte})",
    "{x}.putpalette(list(range(256)) * 3)",
    "{x}.putdata([1, 2, 3])",
    "{x}.frombytes({x}.tobytes()[::-1])",
    "encode({x}, {format})",
    "Image.open(io.BytesIO(encode({x}, 'JPEG')))",
    "{x} == {other}",
    "{x} == {x}.copy()",
    "copy.copy({x})",
    "copy.deepcopy({x})",
    "repickle({x})",
    "{x}.thumbnail({size})",
    "{x}.draft({plain_mode}, {size})",
    "{x}.close()",
    "with {x}:\n    image = {x}.transpose(1)\nimage",
    "{x}.verify()",
    "{x}.seek(1)",
    "{x}.split()",
    "{x}.getchannel(0)",
    "Image.merge({x}.mode, {x}.split()[::-1])",
    "dict({x}.getexif())",
    "ImageOps.exif_transpose({x})",
    "{x}.convert({any_mode})",
    "{x}.convert('L', (0.5, 0.2, 0.3, 0))",
    # Convert to L first, because Pillow's point() from RGB to an explicit mode may be nondeterministic.
    "{x}.convert('L').point(list(range(256)), 'F')",
    "{x}.reduce({small} + 1)",
    "{x}.filter(ImageFilter.{unknown_filter})",
    "{x}.transform({size}, Image.PERSPECTIVE, {matrix} + (0.001, 0.0005), {affine_filter})",
    "Image.blend({x}, {x}.transpose(0), {factor})",
    "Image.blend({x}, {other}, {factor})",
    "ImageChops.difference({x}, {other})",
    "ImageStat.Stat({x}).mean",
    "({x}.histogram(), {x}.getextrema(), {x}.getbbox())",
    "({x}.im.size, {x}.im.mode, {x}.im.getpixel((0, 0)))",
    "(bool({x}.readonly), getattr({x}, 'fp', None) is None, len(getattr({x}, 'tile', ())))",
    "{T}.GaussianBlur(3)({x})",
    "in_thread(lambda: {x}.resize({size}))",
    "in_thread(lambda: np.asarray({x}))",
]

UNKNOWN_ON_TENSORS = [
    "{x}.detach()",
    "{x}.data",
    "{x}.unbind()",
    "{x}.unsqueeze_(0)",
    "{x}.transpose_(-1, -2)",
    "{x}[..., :3] = 1\n{x}",
    "{x}[0].zero_()",
    "{x}.copy_({other})",
    "torch.zeros_like({x}).copy_({x})",
    "tensor = torch.zeros({x}.shape)\ntensor[:] = {x}\ntensor",
    "torch.add({x}, 1, out={x})",
    "{x} + {other}",
    "{x} + torch.rand({x}.shape)",
    "{x} * torch.arange({x}.shape[-1])",
    "{x} > {fraction}",
    "{x}.max().item()",
    "{x}.flatten()[:5].tolist()",
    "torch.equal({x}, {other})",
    "torch.as_tensor({x})",
    "torch.as_tensor({x}, dtype=torch.float64)",
    "torch.tensor({x})",
    "torch.asarray({x}, copy=True)",
    "torch.Tensor({x})",
    "{x}.as_subclass(torch.Tensor)",
    "tv_tensors.{wrapper}({x})",
    "torch.nn.Parameter({x}, requires_grad=False).data",
    "{x}.numpy()",
    "{x}.numpy().fill(1)",
    "np.asarray({x})",
    "torch.from_dlpack({x})",
    "np.from_dlpack({x})",
    "read_memory({x})",
    "{x}.untyped_storage().nbytes()",
    "({x}.is_contiguous(), {x}.storage_offset(), {x}.numel(), len({x}), {x}.device, {x}.layout)",
    "str({x})",
    "scripted({x})",
    "scripted({x}, add_axis)",
    "copy.copy({x})",
    "copy.deepcopy({x})",
    "repickle({x})",
    "file_ = io.BytesIO()\ntorch.save({x}, file_)\ntorch.load(io.BytesIO(file_.getvalue()), weights_only=False)",
    "{F}.to_pil_image({x})",
    "{T}.RandomErasing(1, inplace={flag})({x})",
    "in_thread(lambda: {x} * 2)",
]

# Placeholders that are replaced with a random entry from their list.
CHOICES = {
    "F": ["F", "v2.functional"],
    "T": ["T", "v2"],
    "adjustment": ["brightness", "contrast", "saturation", "sharpness", "gamma"],
    "any_mode": [repr(mode) for mode in "1 L LA P RGB RGBA RGBX CMYK YCbCr HSV I F I;16".split()],
    "axis": ["0", "0", "1", "-1"],
    "decoder": ["image", "jpeg"],
    "dtype": [
        f"torch.{name}" for name in "float32 float32 float32 float64 float16 bfloat16 uint8 int16 int64 bool".split()
    ],
    "enhancer": ["Brightness", "Color", "Contrast", "Sharpness"],
    "flag": ["False", "True"],
    "format": ["'PNG'", "'JPEG'", "'BMP'", "'GIF'"],
    "interpolation": [f"T.InterpolationMode.{name}" for name in "NEAREST BILINEAR BILINEAR BICUBIC LANCZOS".split()],
    "method": ["add", "sub", "mul", "div"],
    "operation": ["autocontrast", "equalize", "invert", "mirror", "flip", "grayscale", "solarize", "exif_transpose"],
    "operator": ["+", "-", "*", "/"],
    "padding": ["'edge'", "'reflect'", "'symmetric'"],
    "policy": ["AutoAugment", "RandAugment", "TrivialAugmentWide"],
    "read_mode": ["UNCHANGED", "RGB", "RGB", "RGB", "GRAY", "RGB_ALPHA"],
    "unknown_filter": ["SMOOTH", "FIND_EDGES", "MinFilter(3)", "BoxBlur(1.5)", "UnsharpMask()", "GaussianBlur((1, 2))"],
    "wrapper": ["Image", "Mask"],
}

WRONG = ["None", "'1'", "-1", "0", "-7.5", "2.5", "True", "()", "(1, 2, 3)", "300"]


class Arguments:
    """Generates random arguments for one call, as Python source.

    `x` and `other` are variable names, and `size` and `bands` describe the image in `x`. `oddity` is the
    probability that an argument is unusual or invalid.
    """

    def __init__(self, rng, files, oddity, x="", other="", size=(1, 1), bands=3):
        self.rng, self.files, self.oddity = rng, files, oddity
        self.names = {"x": x, "other": other}
        self.width, self.height = (max(side, 1) for side in size)
        self.bands = bands

    def __getitem__(self, name):
        if name in self.names:
            return self.names[name]
        return self.rng.choice(CHOICES[name]) if name in CHOICES else getattr(self, name)()

    def should_be_unusual(self):
        return self.rng.random() < self.oddity

    def format_number(self, value):
        """Return Python source for `value`, occasionally converted to another type or replaced by an invalid value."""
        if not self.should_be_unusual():
            return repr(value)
        if self.rng.random() < 0.4:
            return self.rng.choice(WRONG)
        types = ["np.int64", "np.int32", "float"] if isinstance(value, int) else ["np.float64", "np.float32", "int"]
        return f"{self.rng.choice([*types, 'torch.tensor'])}({value})"

    def format_numbers(self, *values):
        """Return Python source for a tuple of `values`, occasionally with an unusual element, type, length or order."""
        texts = [repr(value) for value in values]
        k = self.rng.randrange(len(values))
        texts[k] = self.format_number(values[k])
        text = f"({', '.join(texts)},)".replace(",)", ")" if len(texts) > 1 else ",)")
        return (
            self.rng.choice(["list({})", "np.array({})", "{}[1:]", "{}[::-1]"]).format(text)
            if self.should_be_unusual()
            else text
        )

    def uniform(self, low, high):
        return round(self.rng.uniform(low, high), self.rng.choice([1, 2, 6]))

    def file(self):
        (names,) = self.rng.choices([self.files.common, self.files.rare, self.files.damaged], [5, 2, 2])
        return repr(self.rng.choice(names))

    def seed(self):
        return self.rng.randrange(100)

    def source_size(self):
        return self.rng.choice(2 * SIZES + ODD_SIZES)

    def plain_mode(self):
        return self.rng.choice(
            ["None", "'rgb'", "'RGBA'"] if self.should_be_unusual() else ["'RGB'", "'RGB'", "'RGB'", "'L'"]
        )

    def length(self):
        return self.rng.randint(1, 12) if self.rng.random() < 0.08 else self.rng.randint(40, 240)

    def side(self):
        return self.format_number(self.length())

    def size(self):
        width = self.width if self.rng.random() < 0.1 else self.length()
        height = self.height if self.rng.random() < 0.1 else self.length()
        return self.format_numbers(width, height)

    def corners(self):
        left, top = self.rng.randint(0, self.width // 3), self.rng.randint(0, self.height // 3)
        return (
            left,
            top,
            self.width - self.rng.randint(0, self.width // 3),
            self.height - self.rng.randint(0, self.height // 3),
        )

    def box(self):
        return self.format_numbers(*self.corners())

    def wide_box(self):
        return self.format_numbers(*(edge + self.rng.randint(-50, 50) for edge in self.corners()))

    def float_box(self):
        inward = zip(self.corners(), [1, 1, -1, -1])
        return self.format_numbers(*(edge + sign * self.rng.choice([0.5, self.uniform(0, 1)]) for edge, sign in inward))

    def filter(self):
        return self.format_number(self.rng.randrange(6))

    def affine_filter(self):
        return self.format_number(self.rng.choice([0, 2, 3]))

    def transposition(self):
        return self.format_number(self.rng.choice([0, 0, *range(7)]))

    def gap(self):
        return self.format_number(self.rng.choice([1.0, 1.5, 2.0, 3.0]))

    def angle(self):
        return self.format_number(
            self.rng.choice([0, 90, 180, -90, 360, 45]) if self.rng.random() < 0.3 else self.uniform(-180, 180)
        )

    def matrix(self):
        a, e = self.uniform(0.5, 1.5), self.uniform(0.5, 1.5)
        b, d = self.uniform(-0.4, 0.4), self.uniform(-0.4, 0.4)
        c, f = self.uniform(-30, 30), self.uniform(-30, 30)
        forms = [
            (a, b, c, d, e, f),
            (1, b, 0, 0, 1, 0),
            (1, 0, c, 0, 1, 0),
            (1, 0, 0, 0, 1, round(f)),
            (a, 0, c, 0, e, f),
        ]
        return self.format_numbers(*self.rng.choice([*forms, (-a, 0, self.width, 0, e, 0)]))

    def offset(self):
        return self.format_number(self.rng.randint(-10, 30))

    def small(self):
        return self.format_number(self.rng.randint(0, 8))

    def bits(self):
        return self.format_number(self.rng.randint(1, 8))

    def byte(self):
        return self.format_number(self.rng.randrange(256))

    def fraction(self):
        return self.format_number(self.uniform(0, 1))

    def factor(self):
        return self.format_number(
            self.rng.choice([0.0, 1.0, 1, 2, -0.5]) if self.rng.random() < 0.2 else self.uniform(0.1, 1.9)
        )

    def radius(self):
        return self.format_number(self.rng.choice([0, 1, 2, 25]) if self.rng.random() < 0.2 else self.uniform(0.1, 3))

    def border(self):
        return self.rng.choice(
            [self.small(), *(self.format_numbers(*(self.rng.randint(-1, 12) for _ in range(n))) for n in (2, 4))]
        )

    def color(self):
        values = [self.rng.randrange(256) for _ in range(self.bands)]
        return self.rng.choice(
            [self.byte(), "'orange'", "None", self.format_numbers(*values), self.format_numbers(*values)]
        )

    def table(self):
        entry = f"(k * {self.rng.randint(1, 9)} + k // 256 * 40) % 256"
        if self.should_be_unusual():
            entry = self.rng.choice(["k * 2 - 100", "k * 0.7", "np.uint8(k % 200)", "None"])
        return f"[{entry} for k in range({256 * self.bands + self.should_be_unusual()})]"

    def channel_values(self, low, high):
        count = self.rng.choice([1, 2, 3]) if self.should_be_unusual() else min(self.bands, 4)
        return f"[{', '.join(self.format_number(self.uniform(low, high)) for _ in range(count))}]"

    def means(self):
        return self.channel_values(0, 1)

    def deviations(self):
        return self.channel_values(0.1, 1)

    def per_channel(self):
        return f"torch.tensor({self.deviations()}{self.rng.choice(['', '', ', dtype=torch.float64'])}).view(-1, 1, 1)"

    def format_dict_by_class(self, value):
        """Return Python source for a dict that maps tensor classes to `value()`, as v2 transforms accept."""
        keys = self.rng.sample(
            ["tv_tensors.Image", "torch.Tensor", "tv_tensors.Mask", "'others'"], self.rng.randint(2, 4)
        )
        return f"{{{', '.join(f'{key}: {value()}' for key in keys)}}}"

    def fills(self):
        return self.format_dict_by_class(lambda: self.rng.randrange(256))

    def dtypes(self):
        return self.format_dict_by_class(lambda: self["dtype"])

    def operand(self):
        return self.rng.choice(
            [self.factor(), self.byte(), "255", "127.5", self.per_channel(), f"torch.tensor({self.fraction()})"]
        )
