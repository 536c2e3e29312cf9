#include "textflag.h"
#include "instructions.h"

// pixelStarts holds the offsets of 16 pixels.
DATA pixelStarts<>+0(SB)/8, $"\x00\x04\x08\x0c\x10\x14\x18\x1c"
DATA pixelStarts<>+8(SB)/8, $"\x20\x24\x28\x2c\x30\x34\x38\x3c"
GLOBL pixelStarts<>(SB), RODATA|NOPTR, $16

// func PickChannel(dst, pix []byte, channel int)
TEXT ·PickChannel(SB), NOSPLIT, $0-56
	MOVD dst_base+0(FP), R0
	MOVD pix_base+24(FP), R1
	MOVD pix_len+32(FP), R2
	MOVD channel+48(FP), R3
	MOVD $pixelStarts<>(SB), R4
	VLD1 (R4), [V30.B16]
	VDUP R3, V31.B16
	VADD V31.B16, V30.B16, V30.B16

block:
	VLD1.P 64(R1), [V0.B16, V1.B16, V2.B16, V3.B16]
	VTBL   V30.B16, [V0.B16, V1.B16, V2.B16, V3.B16], V4.B16
	VST1.P [V4.B16], 16(R0)
	SUBS   $64, R2
	BGT    block
	RET

// func DropAlpha(dst, pix []byte)
TEXT ·DropAlpha(SB), NOSPLIT, $0-48
	MOVD dst_base+0(FP), R0
	MOVD pix_base+24(FP), R1
	MOVD pix_len+32(FP), R2

block:
	VLD4.P 64(R1), [V0.B16, V1.B16, V2.B16, V3.B16]
	VST3.P [V0.B16, V1.B16, V2.B16], 48(R0)
	SUBS   $64, R2
	BGT    block
	RET

// func Opaque(dst, pix []byte)
TEXT ·Opaque(SB), NOSPLIT, $0-48
	MOVD dst_base+0(FP), R0
	MOVD pix_base+24(FP), R1
	MOVD pix_len+32(FP), R2
	MOVW $(255<<24), R3
	VDUP R3, V31.S4

block:
	VLD1.P 64(R1), [V0.B16, V1.B16, V2.B16, V3.B16]
	VORR   V31.B16, V0.B16, V0.B16
	VORR   V31.B16, V1.B16, V1.B16
	VORR   V31.B16, V2.B16, V2.B16
	VORR   V31.B16, V3.B16, V3.B16
	VST1.P [V0.B16, V1.B16, V2.B16, V3.B16], 64(R0)
	SUBS   $64, R2
	BGT    block
	RET

// func SpreadGray(pix, gray []byte)
TEXT ·SpreadGray(SB), NOSPLIT, $0-48
	MOVD pix_base+0(FP), R0
	MOVD pix_len+8(FP), R2
	MOVD gray_base+24(FP), R1

block:
	VLD1.P 16(R1), [V0.B16]
	VMOV   V0.B16, V1.B16
	VMOV   V0.B16, V2.B16
	VMOV   V0.B16, V3.B16
	VST4.P [V0.B16, V1.B16, V2.B16, V3.B16], 64(R0)
	SUBS   $64, R2
	BGT    block
	RET

// TO_FLOATS replaces four pixels with the normalized floats of one channel. The register is passed both
// by name and by number. V27 holds the channel's byte indices, and V28 to V31 hold high, low, mean and
// std.
#define TO_FLOATS(pixels, number) \
	VTBL  V27.B16, [pixels.B16], V4.B16 \
	UCVTF_4S(4, 4)                      \
	FMUL_4S(28, 4, 5)                   \
	VFMLA V29.S4, V4.S4, V5.S4          \
	FSUB_4S(30, 5, 5)                   \
	FDIV_4S(31, 5, number)

// func StoreFloats(dst, pix []byte, channel int, high, low, mean, std float32)
TEXT ·StoreFloats(SB), NOSPLIT, $0-72
	MOVD  dst_base+0(FP), R0
	MOVD  pix_base+24(FP), R1
	MOVD  pix_len+32(FP), R2
	MOVD  channel+48(FP), R3
	MOVD  $·widening(SB), R4
	VLD1  (R4), [V27.S4]
	VSHL  $2, V27.B16, V27.B16 // the first byte of each pixel; the other indices stay out of range
	VDUP  R3, V28.S4
	VADD  V28.S4, V27.S4, V27.S4
	FMOVS high+56(FP), F28
	FMOVS low+60(FP), F29
	FMOVS mean+64(FP), F30
	FMOVS std+68(FP), F31
	VDUP  V28.S[0], V28.S4
	VDUP  V29.S[0], V29.S4
	VDUP  V30.S[0], V30.S4
	VDUP  V31.S[0], V31.S4

block:
	VLD1.P 64(R1), [V0.B16, V1.B16, V2.B16, V3.B16]
	TO_FLOATS(V0, 0)
	TO_FLOATS(V1, 1)
	TO_FLOATS(V2, 2)
	TO_FLOATS(V3, 3)
	VST1.P [V0.S4, V1.S4, V2.S4, V3.S4], 64(R0)
	SUBS   $64, R2
	BGT    block
	RET

// COMPUTE_FOUR replaces four pixels with the normalized floats of their first channel. The register is
// passed both by name and by number. V27 holds the channel mask, and V28 to V31 hold extra, mean, high
// and low.
#define COMPUTE_FOUR(pixels, number) \
	VAND  V27.B16, pixels.B16, V4.B16 \
	UCVTF_4S_FIXED(8, 4, 4)           \
	VFMLA V28.S4, V4.S4, V4.S4        \
	FSUB_4S(29, 4, 4)                 \
	FMUL_4S(31, 4, number)            \
	VFMLA V30.S4, V4.S4, pixels.S4

#define COMPUTE_BLOCK \
	VLD1.P 64(R1), [V0.B16, V1.B16, V2.B16, V3.B16] \
	COMPUTE_FOUR(V0, 0)                             \
	COMPUTE_FOUR(V1, 1)                             \
	COMPUTE_FOUR(V2, 2)                             \
	COMPUTE_FOUR(V3, 3)                             \
	VST1.P [V0.S4, V1.S4, V2.S4, V3.S4], 64(R0)

// func ComputePlane(dst []int32, pix []byte, extra, mean, high, low float32)
TEXT ·ComputePlane(SB), NOSPLIT, $0-64
	MOVD  dst_base+0(FP), R0
	MOVD  pix_base+24(FP), R1
	MOVD  pix_len+32(FP), R2
	MOVW  $255, R3
	VDUP  R3, V27.S4
	FMOVS extra+48(FP), F28
	FMOVS mean+52(FP), F29
	FMOVS high+56(FP), F30
	FMOVS low+60(FP), F31
	VDUP  V28.S[0], V28.S4
	VDUP  V29.S[0], V29.S4
	VDUP  V30.S[0], V30.S4
	VDUP  V31.S[0], V31.S4

blocks:
	COMPUTE_BLOCK
	COMPUTE_BLOCK
	SUBS $128, R2
	BGT  blocks
	RET

// NORMALIZE_EIGHT normalizes eight values into V0 and V1, stores them, and jumps to done after the
// last. Their factors and addends are in two registers each.
#define NORMALIZE_EIGHT(factors, addends, STORE) \
	VLD1.P 8(R1), [V2.B8]            \
	VTBL   V30.B16, [V2.B16], V0.B16 \
	VTBL   V31.B16, [V2.B16], V1.B16 \
	UCVTF_4S(0, 0)                   \
	UCVTF_4S(1, 1)                   \
	FMUL_4S(factors, 0, 0)           \
	FMUL_4S(factors+1, 1, 1)         \
	FADD_4S(addends, 0, 0)           \
	FADD_4S(addends+1, 1, 1)         \
	STORE                            \
	SUBS   $8, R2                    \
	BLE    done

// NORMALIZE_PERIOD normalizes 24 values. V16 to V21 hold the factors, and V22 to V27 the addends.
#define NORMALIZE_PERIOD(STORE) \
	NORMALIZE_EIGHT(16, 22, STORE) \
	NORMALIZE_EIGHT(18, 24, STORE) \
	NORMALIZE_EIGHT(20, 26, STORE)

#define STORE_FLOAT32 VST1.P [V0.S4, V1.S4], 32(R0)

#define STORE_FLOAT16 \
	FCVTN_4H(0, 0)         \
	FCVTN2_8H(1, 0)        \
	VST1.P [V0.H8], 16(R0)

// STORE_BFLOAT16 keeps the high half of each float, and adds 1 if the low half exceeds 0x8000. Ties
// round to even, because the lowest bit of the high half is first ORed into the low half. Each lane of
// V28 holds 0x8000, and each lane of V29 holds 1.
#define STORE_BFLOAT16 \
	VUZP1  V1.H8, V0.H8, V2.H8     \
	VUZP2  V1.H8, V0.H8, V0.H8     \
	VAND   V29.B16, V0.B16, V1.B16 \
	VORR   V1.B16, V2.B16, V2.B16  \
	CMHI_8H(28, 2, 2)              \
	VSUB   V2.H8, V0.H8, V0.H8     \
	VST1.P [V0.H8], 16(R0)

// func Normalize(dst, values []byte, factor, addend *[24]float32, float16, bfloat16 bool)
TEXT ·Normalize(SB), NOSPLIT, $0-66
	MOVD   dst_base+0(FP), R0
	MOVD   values_base+24(FP), R1
	MOVD   values_len+32(FP), R2
	MOVD   factor+48(FP), R3
	VLD1.P 48(R3), [V16.S4, V17.S4, V18.S4]
	VLD1   (R3), [V19.S4, V20.S4, V21.S4]
	MOVD   addend+56(FP), R3
	VLD1.P 48(R3), [V22.S4, V23.S4, V24.S4]
	VLD1   (R3), [V25.S4, V26.S4, V27.S4]
	MOVD   $·widening(SB), R3
	VLD1   (R3), [V30.B16, V31.B16]
	MOVD   $0x8000, R3
	VDUP   R3, V28.H8
	MOVD   $1, R3
	VDUP   R3, V29.H8
	MOVBU  float16+64(FP), R3
	CBNZ   R3, half
	MOVBU  bfloat16+65(FP), R3
	CBNZ   R3, brain

single:
	NORMALIZE_PERIOD(STORE_FLOAT32)
	B single

half:
	NORMALIZE_PERIOD(STORE_FLOAT16)
	B half

brain:
	NORMALIZE_PERIOD(STORE_BFLOAT16)
	B brain

done:
	RET
