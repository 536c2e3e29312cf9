package nn

import "fmt"

// ResNet18 returns the residual network with 18 layers by He et al. Its
// parameters have the names and shapes of torchvision's resnet18, so trained
// weights can be exchanged. It is also initialized as in torchvision: the weights of
// the convolutions are normally distributed with the variance 2/(Out·Kernel²),
// as by kaiming_normal_ with the mode fan_out. ResNet18 panics if an argument is
// below 1.
func ResNet18(channels, height, width, classes int) []Layer {
	return resNet(channels, height, width, classes, 2, 2, 2, 2)
}

// ResNet34 is like [ResNet18], with 34 layers.
func ResNet34(channels, height, width, classes int) []Layer {
	return resNet(channels, height, width, classes, 3, 4, 6, 3)
}

// SmallResNet returns a residual network for small images that trains in minutes
// on a CPU: a 5×5 convolution and two blocks of a ResNet, each with a stride of
// 2. Its layers are named as in [ResNet18], but its convolutions are initialized as in
// [Conv2D.Init]. It panics if an argument is below 1.
func SmallResNet(channels, height, width, classes int) []Layer {
	b := newResNetBuilder(channels, height, width, classes)
	b.add(b.newConvNorm("conv1", "bn1", 16, 5, 2)...)
	b.add(new(ReLU))
	b.addBasicBlock("layer1.0", 32, 2)
	b.addBasicBlock("layer2.0", 64, 2)
	return b.finish()
}

// resNet returns a ResNet with the given number of blocks in each stage.
func resNet(channels, height, width, classes int, stages ...int) []Layer {
	b := newResNetBuilder(channels, height, width, classes)
	b.useFanOutInit = true
	b.add(b.newConvNorm("conv1", "bn1", 64, 7, 2)...)
	pool := &MaxPool2D{Height: b.height, Width: b.width, Size: 3, Stride: 2, Padding: 1}
	b.add(new(ReLU), pool)
	b.height, b.width = pool.OutputSize()
	for stage, blocks := range stages {
		for i := range blocks {
			stride := 1
			if stage > 0 && i == 0 {
				stride = 2
			}
			b.addBasicBlock(fmt.Sprintf("layer%d.%d", stage+1, i), 64<<stage, stride)
		}
	}
	return b.finish()
}

// resNetBuilder assembles a ResNet layer by layer.
type resNetBuilder struct {
	net                     []Layer
	channels, height, width int // input dimensions for the next layer
	classes                 int
	useFanOutInit           bool // whether convolutions use Kaiming fan-out initialization
}

func newResNetBuilder(channels, height, width, classes int) *resNetBuilder {
	if min(channels, height, width, classes) < 1 {
		panic(fmt.Sprintf("nn: invalid ResNet arguments (%d channels, %d×%d pixels, %d classes): all must be at least 1",
			channels, height, width, classes))
	}
	return &resNetBuilder{channels: channels, height: height, width: width, classes: classes}
}

func (b *resNetBuilder) add(layers ...Layer) { b.net = append(b.net, layers...) }

// newConvNorm returns a Conv2D followed by a BatchNorm, and updates the builder's current dimensions to match their
// output.
func (b *resNetBuilder) newConvNorm(convName, normName string, out, kernel, stride int) []Layer {
	conv := &Conv2D{
		Name: convName, In: b.channels, Out: out, Height: b.height, Width: b.width,
		Kernel: kernel, Stride: stride, Padding: kernel / 2, NoBias: true, useFanOutInit: b.useFanOutInit,
	}
	b.channels = out
	b.height, b.width = conv.Size()
	return []Layer{conv, &BatchNorm{Name: normName, Channels: out}}
}

// addBasicBlock appends a residual block equivalent to torchvision's BasicBlock.
func (b *resNetBuilder) addBasicBlock(name string, out, stride int) {
	block := new(Residual)
	if stride > 1 || out != b.channels {
		branch := *b
		block.Shortcut = branch.newConvNorm(name+".downsample.0", name+".downsample.1", out, 1, stride)
	}
	block.Main = b.newConvNorm(name+".conv1", name+".bn1", out, 3, stride)
	block.Main = append(block.Main, new(ReLU))
	block.Main = append(block.Main, b.newConvNorm(name+".conv2", name+".bn2", out, 3, 1)...)
	b.add(block, new(ReLU))
}

// finish appends global average pooling and the final linear layer, and returns the complete network.
func (b *resNetBuilder) finish() []Layer {
	b.add(&GlobalAvgPool{Height: b.height, Width: b.width}, &Linear{Name: "fc", In: b.channels, Out: b.classes})
	return b.net
}
