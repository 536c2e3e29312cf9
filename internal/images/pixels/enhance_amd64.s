#include "textflag.h"

// Shuffles for 4 pixels. The first three widen one channel to 32 bits.
DATA shuffles<>+0(SB)/8, $0x8080800480808000  // red
DATA shuffles<>+8(SB)/8, $0x8080800c80808008
DATA shuffles<>+16(SB)/8, $0x8080800580808001 // green
DATA shuffles<>+24(SB)/8, $0x8080800d80808009
DATA shuffles<>+32(SB)/8, $0x8080800680808002 // blue
DATA shuffles<>+40(SB)/8, $0x8080800e8080800a
DATA shuffles<>+48(SB)/8, $0x0d0905010c080400 // from planes to pixels
DATA shuffles<>+56(SB)/8, $0x0f0b07030e0a0602
GLOBL shuffles<>(SB), RODATA|NOPTR, $64

DATA weights<>+0(SB)/2, $19595 // red
DATA weights<>+2(SB)/2, $7471  // blue
DATA weights<>+4(SB)/4, $19235 // green, halved to fit into an int16
DATA weights<>+8(SB)/4, $0x8000
DATA weights<>+12(SB)/2, $0xff
DATA weights<>+14(SB)/2, $6    // 13/2
DATA weights<>+16(SB)/2, $5042 // 1/13 in 16 bits, rounded up
GLOBL weights<>(SB), RODATA|NOPTR, $18

#define PREPARE_GRAY \
	VPBROADCASTD weights<>+0(SB), Y7; \
	VPBROADCASTD weights<>+4(SB), Y8; \
	VPBROADCASTD weights<>+8(SB), Y9; \
	VPBROADCASTW weights<>+12(SB), Y10

// GRAY sets Y1 to the luma of the pixels in Y0, as 32-bit integers.
#define GRAY \
	VPAND    Y10, Y0, Y1; \
	VPSRLW   $8, Y0, Y2;  \
	VPMADDWD Y7, Y1, Y1;  \
	VPMADDWD Y8, Y2, Y2;  \
	VPADDD   Y9, Y1, Y1;  \
	VPADDD   Y2, Y2, Y2;  \
	VPADDD   Y2, Y1, Y1;  \
	VPSRLD   $16, Y1, Y1

// PREPARE_BLEND loads the shuffle masks. The caller loads the blend factor into Y15.
#define PREPARE_BLEND \
	VBROADCASTI128 shuffles<>+0(SB), Y11;  \
	VBROADCASTI128 shuffles<>+16(SB), Y12; \
	VBROADCASTI128 shuffles<>+32(SB), Y13; \
	VBROADCASTI128 shuffles<>+48(SB), Y14

// BLEND blends one channel of the pixels in Y0 with the floats in base, and adds bias before it truncates.
#define BLEND(channel, base, bias, out) \
	VPSHUFB    channel, Y0, out; \
	VCVTDQ2PS  out, out;         \
	VSUBPS     base, out, out;   \
	VMULPS     Y15, out, out;    \
	VADDPS     base, out, out;   \
	VADDPS     bias, out, out;   \
	VCVTTPS2DQ out, out

// BLEND_PIXELS blends the pixels in Y0 with a base for each channel, and stores them at DI.
#define BLEND_PIXELS(red, green, blue, bias) \
	BLEND(Y11, red, bias, Y4);   \
	BLEND(Y12, green, bias, Y5); \
	BLEND(Y13, blue, bias, Y6);  \
	VPACKSSDW Y5, Y4, Y4;        \
	VPACKSSDW Y6, Y6, Y6;        \
	VPACKUSWB Y6, Y4, Y4;        \
	VPSHUFB   Y14, Y4, Y4;       \
	VMOVDQU   Y4, (DI)

// func sumGrayAVX2(pix []byte, sums *[4]uint64)
TEXT ·sumGrayAVX2(SB), NOSPLIT, $0-32
	MOVQ  pix_base+0(FP), SI
	MOVQ  pix_len+8(FP), CX
	MOVQ  sums+24(FP), DI
	PREPARE_GRAY
	VPXOR Y3, Y3, Y3
	VPXOR Y4, Y4, Y4

pixels:
	VMOVDQU (SI), Y0
	GRAY
	VPSADBW Y3, Y1, Y1
	VPADDQ  Y1, Y4, Y4
	ADDQ    $32, SI
	SUBQ    $32, CX
	JGT     pixels
	VMOVDQU Y4, (DI)
	VZEROUPPER
	RET

// func blendLevelAVX2(pix []byte, level, factor, bias float32)
TEXT ·blendLevelAVX2(SB), NOSPLIT, $0-36
	MOVQ         pix_base+0(FP), DI
	MOVQ         pix_len+8(FP), CX
	VBROADCASTSS level+24(FP), Y1
	VBROADCASTSS factor+28(FP), Y15
	VBROADCASTSS bias+32(FP), Y3
	PREPARE_BLEND

pixels:
	VMOVDQU (DI), Y0
	BLEND_PIXELS(Y1, Y1, Y1, Y3)
	ADDQ    $32, DI
	SUBQ    $32, CX
	JGT     pixels
	VZEROUPPER
	RET

// func blendGrayAVX2(pix []byte, factor, bias float32)
TEXT ·blendGrayAVX2(SB), NOSPLIT, $0-32
	MOVQ         pix_base+0(FP), DI
	MOVQ         pix_len+8(FP), CX
	VBROADCASTSS factor+24(FP), Y15
	VBROADCASTSS bias+28(FP), Y3
	PREPARE_GRAY
	PREPARE_BLEND

pixels:
	VMOVDQU   (DI), Y0
	GRAY
	VCVTDQ2PS Y1, Y1
	BLEND_PIXELS(Y1, Y1, Y1, Y3)
	ADDQ      $32, DI
	SUBQ      $32, CX
	JGT       pixels
	VZEROUPPER
	RET

// ADD_PIXELS loads eight pixels, adds them to Y1 as 16-bit words, and adds each word's high byte to Y2.
#define ADD_PIXELS(from) \
	VMOVDQU from, Y3;   \
	VPADDW  Y3, Y1, Y1; \
	VPSRLW  $8, Y3, Y3; \
	VPADDW  Y3, Y2, Y2

// func blendSmoothAVX2(dst, src []byte, stride int, factor, bias float32)
TEXT ·blendSmoothAVX2(SB), NOSPLIT, $0-64
	MOVQ         dst_base+0(FP), DI
	MOVQ         dst_len+8(FP), CX
	MOVQ         src_base+24(FP), SI
	MOVQ         stride+48(FP), DX
	VBROADCASTSS factor+56(FP), Y15
	VBROADCASTSS bias+60(FP), Y9
	VPBROADCASTW weights<>+14(SB), Y7
	VPBROADCASTW weights<>+16(SB), Y8
	PREPARE_BLEND

pixels:
	VMOVDQU 4(SI)(DX*1), Y0
	VPSRLW  $8, Y0, Y3
	VPSLLW  $2, Y0, Y1
	VPSLLW  $2, Y3, Y2
	VPADDW  Y0, Y1, Y1
	VPADDW  Y3, Y2, Y2 // the center, 5 times
	ADD_PIXELS(0(SI))
	ADD_PIXELS(4(SI))
	ADD_PIXELS(8(SI))
	ADD_PIXELS(0(SI)(DX*1))
	ADD_PIXELS(8(SI)(DX*1))
	ADD_PIXELS(0(SI)(DX*2))
	ADD_PIXELS(4(SI)(DX*2))
	ADD_PIXELS(8(SI)(DX*2))
	VPSLLW  $8, Y2, Y3
	VPSUBW  Y3, Y1, Y1 // subtracting the high bytes leaves the red and blue sums

	VPADDW    Y7, Y1, Y1
	VPADDW    Y7, Y2, Y2
	VPMULHUW  Y8, Y1, Y1
	VPMULHUW  Y8, Y2, Y2
	VPSRLD    $16, Y1, Y3
	VPSHUFB   Y11, Y1, Y1
	VPSHUFB   Y11, Y2, Y2
	VCVTDQ2PS Y1, Y1
	VCVTDQ2PS Y2, Y2
	VCVTDQ2PS Y3, Y3
	BLEND_PIXELS(Y1, Y2, Y3, Y9)
	ADDQ      $32, SI
	ADDQ      $32, DI
	SUBQ      $32, CX
	JGT       pixels
	VZEROUPPER
	RET
