#include "go_asm.h"
#include "textflag.h"

// func widenAVX2(dst []float32, src []byte)
TEXT ·widenAVX2(SB), NOSPLIT, $0-48
	MOVQ dst_base+0(FP), DI
	MOVQ src_base+24(FP), SI
	MOVQ src_len+32(FP), CX

values:
	VPMOVZXBD (SI), Y0
	VPMOVZXBD 8(SI), Y1
	VCVTDQ2PS Y0, Y0
	VCVTDQ2PS Y1, Y1
	VMOVUPS   Y0, (DI)
	VMOVUPS   Y1, 32(DI)
	ADDQ      $16, SI
	ADDQ      $64, DI
	SUBQ      $16, CX
	JGT       values
	VZEROUPPER
	RET

// TAP doesn't fuse its multiply and add, since the portable code can't do that quickly.
#define TAP(offset, sum) \
	VMOVUPS offset(AX), Y13;     \
	VADDPS  offset(BX), Y13, Y13; \
	VMULPS  Y12, Y13, Y13;         \
	VADDPS  Y13, sum, sum

// func convolveAVX2(dst, src []float32, taps []tap)
TEXT ·convolveAVX2(SB), NOSPLIT, $0-72
	MOVQ dst_base+0(FP), DI
	MOVQ dst_len+8(FP), CX
	MOVQ src_base+24(FP), SI

block:
	MOVQ   taps_base+48(FP), R8
	MOVQ   taps_len+56(FP), R9
	VXORPS Y0, Y0, Y0
	VXORPS Y1, Y1, Y1
	VXORPS Y2, Y2, Y2
	VXORPS Y3, Y3, Y3
	VXORPS Y4, Y4, Y4
	VXORPS Y5, Y5, Y5
	VXORPS Y6, Y6, Y6
	VXORPS Y7, Y7, Y7
	VXORPS Y8, Y8, Y8
	VXORPS Y9, Y9, Y9
	VXORPS Y10, Y10, Y10
	VXORPS Y11, Y11, Y11

taps:
	MOVQ         tap_before(R8), AX
	MOVQ         tap_after(R8), BX
	VBROADCASTSS tap_weight(R8), Y12
	LEAQ         (SI)(AX*4), AX
	LEAQ         (SI)(BX*4), BX
	TAP(0, Y0)
	TAP(32, Y1)
	TAP(64, Y2)
	TAP(96, Y3)
	TAP(128, Y4)
	TAP(160, Y5)
	TAP(192, Y6)
	TAP(224, Y7)
	TAP(256, Y8)
	TAP(288, Y9)
	TAP(320, Y10)
	TAP(352, Y11)
	ADDQ         $tap__size, R8
	DECQ         R9
	JGT          taps

	VMOVUPS Y0, (DI)
	VMOVUPS Y1, 32(DI)
	VMOVUPS Y2, 64(DI)
	VMOVUPS Y3, 96(DI)
	VMOVUPS Y4, 128(DI)
	VMOVUPS Y5, 160(DI)
	VMOVUPS Y6, 192(DI)
	VMOVUPS Y7, 224(DI)
	VMOVUPS Y8, 256(DI)
	VMOVUPS Y9, 288(DI)
	VMOVUPS Y10, 320(DI)
	VMOVUPS Y11, 352(DI)
	ADDQ    $384, SI
	ADDQ    $384, DI
	SUBQ    $const_blurBlock, CX
	JGT     block
	VZEROUPPER
	RET

// Packing leaves groups of 4 bytes out of order. This puts 3 groups into each half of a vector.
DATA spread<>+0(SB)/8, $0x0006020500010400

// This shuffle spreads 12 bytes over 4 pixels.
DATA spread<>+8(SB)/8, $0x8005040380020100
DATA spread<>+16(SB)/8, $0x800b0a0980080706
GLOBL spread<>(SB), RODATA|NOPTR, $24

// func narrowAVX2(dst []byte, src []float32)
TEXT ·narrowAVX2(SB), NOSPLIT, $0-48
	MOVQ           dst_base+0(FP), DI
	MOVQ           dst_len+8(FP), CX
	MOVQ           src_base+24(FP), SI
	VPMOVZXBD      spread<>+0(SB), Y3
	VBROADCASTI128 spread<>+8(SB), Y4

pixels:
	VCVTPS2DQ (SI), Y0
	VCVTPS2DQ 32(SI), Y1
	VCVTPS2DQ 64(SI), Y2
	VPACKSSDW Y1, Y0, Y0
	VPACKSSDW Y2, Y2, Y2
	VPACKUSWB Y2, Y0, Y0
	VPERMD    Y0, Y3, Y0
	VPSHUFB   Y4, Y0, Y0
	VMOVDQU   Y0, (DI)
	ADDQ      $96, SI
	ADDQ      $32, DI
	SUBQ      $32, CX
	JGT       pixels
	VZEROUPPER
	RET
