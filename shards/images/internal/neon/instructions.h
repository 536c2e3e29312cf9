// These macros encode the instructions that Go's assembler lacks. A macro has the instruction's name
// in Arm's manual, and the arrangement of its result. Its operands are the numbers of vector
// registers, in Go's order: the result comes last, and FSUB_4S(1, 2, 3) is V3 = V2 - V1.
//
// The comment after each macro is the instruction in Arm's syntax. TestEncodings checks it against
// a disassembler. To add an instruction, take the word that it has with V0 as all operands.

// Instructions with one source.
#define UNARY(word, n, d) WORD $((word) | (n)<<5 | (d))

#define FCVTN2_8H(n, d) UNARY(0x4e216800, n, d) // fcvtn2 Vd.8h, Vn.4s
#define FCVTN_4H(n, d)  UNARY(0x0e216800, n, d) // fcvtn Vd.4h, Vn.4s
#define UCVTF_4S(n, d)  UNARY(0x6e21d800, n, d) // ucvtf Vd.4s, Vn.4s

// Instructions with two sources.
#define BINARY(word, m, n, d) UNARY((word) | (m)<<16, n, d)

#define CMHI_8H(m, n, d) BINARY(0x6e603400, m, n, d) // cmhi Vd.8h, Vn.8h, Vm.8h
#define FADD_4S(m, n, d) BINARY(0x4e20d400, m, n, d) // fadd Vd.4s, Vn.4s, Vm.4s
#define FDIV_4S(m, n, d) BINARY(0x6e20fc00, m, n, d) // fdiv Vd.4s, Vn.4s, Vm.4s
#define FMUL_4S(m, n, d) BINARY(0x6e20dc00, m, n, d) // fmul Vd.4s, Vn.4s, Vm.4s
#define FSUB_4S(m, n, d) BINARY(0x4ea0d400, m, n, d) // fsub Vd.4s, Vn.4s, Vm.4s

// Instructions whose second source is lane i of four.
#define BY_LANE(word, m, i, n, d) BINARY((word) | ((i)&1)<<21 | ((i)>>1)<<11, m, n, d)

#define MLA_4S_LANE(m, i, n, d) BY_LANE(0x6f800000, m, i, n, d) // mla Vd.4s, Vn.4s, Vm.s[i]

// Instructions that shift right by s. One field holds s and the bits in a lane of the result.
#define SHIFT(word, bits, s, n, d) UNARY((word) | (2*(bits)-(s))<<16, n, d)

#define SQRSHRUN2_16B(s, n, d) SHIFT(0x6f008c00, 8, s, n, d) // sqrshrun2 Vd.16b, Vn.8h, #s
#define SQRSHRUN_8B(s, n, d)   SHIFT(0x2f008c00, 8, s, n, d) // sqrshrun Vd.8b, Vn.8h, #s
